"""Analyzes calls in a trace: finds their records and explains where their time went.

A *place* is a node or client. A *hold* is a period, such as a stall or an injected pause, that may
delay all calls at a place. A *chain* is a trace id.
"""
