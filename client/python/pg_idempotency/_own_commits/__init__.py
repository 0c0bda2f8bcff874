"""The default mode: the handler keeps its commits, and its first write marks the key.

exchange.py claims the key and stores the response, and watcher.py marks the key. docs/protocol.md
has the rules.
"""
