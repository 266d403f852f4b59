"""gRPC between the services: servers, clients, watches, and the messages that they share."""
