"""Shows the state of a node and finds faults: `weave status`, `report`, `why` and `verify`.

The modules beside the folders put states and problems into the words that all tools print.
"""
