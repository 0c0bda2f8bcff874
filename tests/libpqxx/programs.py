"""Makes random handlers for service.cpp. The same seed gives the same handler."""

import random

from script import JSON, THROW, Action, action, hook, script, sql, write

STATE = "concat_ws(' ', current_user, current_setting('app.tenant', true))"
SETTINGS = ["search_path = other", "ROLE clerk", "app.tenant = 'a'"]
# A handler with one of these can be refused.
HAZARDS = ["COMMIT", "ROLLBACK", "BEGIN", "ROLLBACK AND CHAIN", "SET CONSTRAINTS ALL DEFERRED"]


class Program:
    def __init__(self, seed: int) -> None:
        self._chance = random.Random(seed)
        self._has_caught = False
        self._hooks = 0
        self.may_be_refused = False
        self.actions = [self._transaction() for _ in range(self._chance.randint(1, 4))]
        self.status = self._chance.choices([201, 301, 302, 303], [9, 1, 1, 1])[0]
        if self.status != 201:
            self.actions.append(write("redirect"))  # a redirect without an effect is not stored

    def script(self) -> str:
        location = [] if self.status == 201 else [("Location", "/orders/1")]
        return script(*self.actions, status=self.status, headers=JSON + location)

    def _transaction(self) -> Action:
        kinds = ["work", "nontransaction", "stream", "data_layer"]
        match self._chance.choices(kinds, [8, 1, 1, 1])[0]:
            case "nontransaction":
                self.may_be_refused = True
                return self._caught(action("nontransaction", "", self._write(), self._read()))
            case "stream":
                return action("nontransaction", "", self._stream())
            case "data_layer":
                return action("data_layer")
        return self._caught(self._block(depth=0))

    def _block(self, depth: int) -> Action:
        end = self._chance.choices(["commit", "rollback", "forget"], [3 if depth else 6, 1, 1])[0]
        actions = [self._inside(depth) for _ in range(self._chance.randint(1, 4))]
        if self._chance.random() < (0.8 if depth else 0.3):
            position = self._chance.randint(0, len(actions))
            actions[position:position] = self._promise_and_hook()
        return action(end, "", *actions)

    def _promise_and_hook(self) -> list[Action]:
        self._hooks += 1
        return [write(f"promise {self._hooks:03}"), hook(f"kept promise {self._hooks:03}")]

    def _caught(self, inner: Action) -> Action:
        """The results of the handler get the type of the exception."""
        return action("note", "", inner) if self._chance.random() < 0.9 else inner

    def _inside(self, depth: int) -> Action:
        weights = {"write": 40, "read": 15, "caught": 8, "part": 10, "setting": 8, "throw": 2}
        # Only one hazard: SQL that begins a new transaction and commits it is a documented limit.
        weights |= {"hazard": 0 if self.may_be_refused else 2}
        weights |= {"stream": 8, "nested": 15 if depth < 2 else 0}
        match self._chance.choices(list(weights), list(weights.values()))[0]:
            case "write":
                return self._write()
            case "read":
                return self._read()
            case "stream":
                return self._stream()
            case "caught":
                self._has_caught = True
                return self._caught(self._write())
            case "part":
                return sql(f"INSERT INTO public.parts VALUES ({self._chance.randint(1, 4)})")
            case "setting":
                return sql("SET LOCAL " + self._chance.choice(SETTINGS))
            case "nested":
                # After an error, libpqxx 6 has ended the transaction that the savepoint needs.
                self.may_be_refused |= self._has_caught
                return self._caught(self._block(depth + 1))
            case "throw":
                return THROW
        self.may_be_refused = True
        return self._caught(sql(self._chance.choice(HAZARDS)))

    def _write(self) -> Action:
        number = self._chance.randint(1, 4)
        statements = [
            sql(f"INSERT INTO items VALUES ({number}, trim({STATE}))"),
            sql(f"INSERT INTO public.seats VALUES ({number})"),
            sql(f"DELETE FROM items WHERE n = {number}"),
            sql(f"UPDATE items SET note = note || '+' WHERE n <= {number}"),
        ]
        return self._chance.choices(statements, [5, 2, 1, 1])[0]

    def _stream(self) -> Action:
        return self._chance.choice([action("import", "imported"), action("export")])

    def _read(self) -> Action:
        return action("query", f"SELECT count(*) || trim({STATE}) FROM items")
