"""Requests to coordinators that have not been answered yet.

Each module imports only those listed below it:

    answers              matches answers to requests
    operations           dispatches each event to the modules below
    inquiries            detects lost requests
    retries, resends     retries refused keys; resends lost requests
    fail_fast            fails calls whose nodes are silent, without sending them
    placement            sends keys to nodes, or queues them until one is available
    open_operations      admits and completes operations
    requests, explain    indexes requests by id; builds error messages
    refusals, budget     the reaction to each refusal; the retry budget
    bundles              combines small requests to the same node
"""
