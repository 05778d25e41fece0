"""Messages between the actors of one node, grouped by service.

Services never import each other, and exchange these messages instead. Each request is defined in
the module for its receiver, and each notification in the module for its publisher.
Private messages, such as timers and task results, stay in the service's own package.
`services.inboxes` lists the messages that each actor accepts.
"""
