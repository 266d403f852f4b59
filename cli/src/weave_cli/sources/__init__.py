"""Where commands get their facts: from the services of a node, or through kubectl."""
