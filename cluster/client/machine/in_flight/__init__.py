"""Requests to coordinators that wait for their answers.

A module imports only modules from the lines below its own:

    answers                           matches answers to requests
    operations                        passes each event to the modules below
    inquiries                         finds requests that were lost
    retries   resends   fail_fast     refused keys | lost requests | silent nodes
    placement                         sends keys to nodes, or lets them wait for one
    open_operations                   admits and completes operations
    requests   explain                requests by id | texts of errors
    refusals   bundles   budget       the steps after a refusal | bundles | the retry budget
"""
