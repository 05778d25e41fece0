"""Messages between the actors of one node, by service.

Services never import each other; an actor that needs something from another service sends it one of
these messages. A message is defined in the module of the service that receives a request or
publishes a notice. Private messages of a service (timers, results of its helper tasks) stay in its
own module. `services.inboxes` lists the messages that each actor takes.
"""
