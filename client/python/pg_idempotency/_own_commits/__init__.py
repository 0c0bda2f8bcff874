"""The rule atomic: False. The handler keeps its commits, and the first write marks the key.

exchange.py claims and closes the key, and watcher.py marks it. docs/protocol.md has the rules.
"""
