"""Messages between the actors of one node, grouped by service.

Services never import each other, and exchange these messages instead. A request is defined in the
module of the service that receives it, and a notification in that of the service that publishes it.
Private messages, such as timers and task results, stay in the service's own package.
`services.inboxes` lists the messages that each actor accepts.
"""
