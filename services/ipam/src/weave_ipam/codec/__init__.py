"""Converts between bytes or protobuf and the values of the core.

| module | what it converts |
|---|---|
| `documents` | the documents of all peers |
| `messages` | messages to one peer |
| `coordination` | values in Coordination |
| `fence_book` | the keys of Coordination that fences and registrations share |
| `store` | the entries of the store |
| `values` | what several of them contain |

A decoder raises ValueError if the bytes are no such message, or if a value is impossible. The core
judges the content.
"""
