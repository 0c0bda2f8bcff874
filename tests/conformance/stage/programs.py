"""Makes a random handler from a seed. Its actions are those of service.cpp."""

import random

from script import HTML, JSON, THROW, Action, Headers, action, at_commit, failure, hook, insert, sql

READ = action(
    "query",
    "SELECT concat_ws(' ', current_user, current_setting('search_path'), count(*)) FROM law.notes",
)
SAVEPOINTS = ["a", "operation", "idempotency_operation", '"idempotency 1"']
LOCAL_SETTINGS = [
    "SET LOCAL ROLE clerk",
    "SELECT set_config('role', 'clerk', true)",
    "SET LOCAL search_path = law",
    "SELECT set_config('search_path', 'pg_catalog', true)",
]
CONTROL = ["COMMIT", "/* a */ END", "ROLLBACK", "BEGIN", "COMMIT AND CHAIN", "ROLLBACK AND CHAIN"]
RESPONSES: list[tuple[int, Headers, bytes | None]] = [
    *[(201, JSON, None)] * 10,
    (200, HTML, b"<p>\xff\x00"),
    (204, [], b""),
    (303, [("Location", "/orders/1")], b""),
    (404, JSON, None),
    (409, JSON, None),
    (429, JSON, None),
    (503, JSON, None),
]


class Program:
    def __init__(self, seed: int) -> None:
        self._random = random.Random(seed)
        self._names = 0
        # Only some programs do things that the stage cannot serve. It must not refuse the others.
        self.may_be_refused = self._chance(0.3)
        self.has_steps = self._chance(0.15)
        self.status, self.headers, self.body = self._random.choice(RESPONSES)
        if self.has_steps:
            self.actions = [action("step", name, *self._handler()) for name in ("one", "two")]
        else:
            self.actions = self._handler()
        if self._chance(0.05):
            self.actions.append(THROW)

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    def _name(self) -> str:
        self._names += 1
        return f"n{self._names}"

    def _statement(self, text: str) -> Action:
        return action(self._random.choice(["sql", "sql", "queue", "libpq"]), text)

    def _write(self, name: str = "") -> Action:
        return self._statement(f"INSERT INTO law.notes VALUES ('{name or self._name()}')")

    def _child(self, parent: str) -> Action:
        return self._statement(f"INSERT INTO law.children VALUES ('{parent}')")

    def _handler(self) -> list[Action]:
        actions: list[Action] = []
        for _ in range(self._random.randint(1, 3)):
            actions += self._inner_transaction() if self._chance(0.5) else self._work(depth=0)
            if self._chance(0.2):
                actions.append(hook(self._name()))
        if self._chance(0.2):
            actions = self._with_lock(actions)
        return [*actions, *self._last_work(), READ]

    def _with_lock(self, actions: list[Action]) -> list[Action]:
        unlock = sql("SELECT pg_advisory_unlock(7)")
        return [
            sql("SELECT pg_advisory_lock(7)"),
            *actions,
            action("rollback", "", unlock) if self._chance(0.5) else unlock,
            at_commit("SELECT law.require_lock()"),
        ]

    def _inner_transaction(self) -> list[Action]:
        if self._chance(0.1):  # a setting of the session outlives the commit
            setting, value = self._random.choice([("search_path", "= law"), ("ROLE", "clerk")])
            change = action("commit", "", sql(f"SET {setting} {value}"))
            return [change, self._write(), sql(f"RESET {setting}")]
        actions = self._work(depth=1) + self._last_work()
        if self._chance(0.15):
            actions.append(self._failure())
        return [action("try", "", action(self._ending(), "", *actions)), READ]

    def _ending(self) -> str:
        return "commit" if self._chance(0.7) else "rollback"

    def _failure(self) -> Action:
        return action(self._random.choice(["sql", "libpq"]), failure("23505"))

    def _last_work(self) -> list[Action]:
        """Its effect depends on where the transaction ends."""
        actions = []
        if self._chance(0.3):
            actions += [sql(self._random.choice(LOCAL_SETTINGS)), self._write()]
        if self._chance(0.1):
            actions.append(self._child("nobody"))
        return actions

    def _work(self, depth: int) -> list[Action]:
        return [one for _ in range(self._random.randint(1, 2)) for one in self._piece(depth)]

    def _piece(self, depth: int) -> list[Action]:
        if self.may_be_refused and self._chance(0.2):
            return self._hard_piece(depth)
        match self._random.randrange(8):
            case 0:
                return [READ]
            case 1:
                parent = self._name()
                return [self._child(parent), self._write(parent)]
            case 2:
                return [at_commit(insert(self._name()))]
            case 3 if depth < 3:
                return self._savepoint(depth)
            case 4 if 0 < depth < 3:
                return [action("try", "", action(self._ending(), "", *self._work(depth + 1)))]
        return [self._write()]

    def _savepoint(self, depth: int) -> list[Action]:
        name = self._random.choice(SAVEPOINTS)
        actions = [self._statement(f"SAVEPOINT {name}"), *self._work(depth and depth + 1)]
        if self._chance(0.5):
            actions += [action("try", "", self._failure()), sql(f"ROLLBACK TO {name}")]
        return [*actions, self._statement(f"RELEASE {name}")]

    def _hard_piece(self, depth: int) -> list[Action]:
        match self._random.randrange(5):
            case 0:
                return [action("try", "", self._failure())]
            case 1 if depth > 0:
                return [action("outer", "", self._write())]
            case 2 if depth > 0:  # a constraint does not hold while another transaction commits
                parent = self._name()
                inner = action("try", "", action("commit", "", self._write()))
                return [self._child(parent), inner, self._write(parent)]
            case 3 if depth == 0:
                # The SQL-only installation cannot stop a write with libpq after each of these.
                restart = self._random.choice([*CONTROL, "ROLLBACK; BEGIN"])
                write = sql(f"INSERT INTO law.notes VALUES ('{self._name()}')")
                return [action("try", "", action("libpq", restart)), write, sql("COMMIT")]
            case _ if depth == 0:
                return [action("try", "", sql(self._random.choice(CONTROL))), READ]
        return [self._write()]
