"""Errors of the database, as the driver reports them."""


class Doomed(RuntimeError):
    """The request cannot commit exactly what its handler did. It commits nothing, even if the handler catches this exception."""


class DatabaseFailure(Exception):
    """Its cause is the exception that the ORM raised."""

    def __init__(self, error: BaseException, lost: bool = False) -> None:
        self.sqlstate, self.detail = None, None
        self.__cause__ = error
        has_stale_plan = False
        while error is not None:  # ORMs hide the error of the driver, and some drivers hide the one of another
            self.sqlstate = self.sqlstate or getattr(error, 'sqlstate', None) or getattr(error, 'pgcode', None)
            self.detail = self.detail or getattr(error, 'detail', None) or getattr(getattr(error, 'diag', None), 'message_detail', None)
            has_stale_plan = has_stale_plan or is_stale_plan(error)
            error = error.__cause__
        self.lost = lost or (self.sqlstate.startswith(('08', '57P', '25P03')) if self.sqlstate else is_lost(self.__cause__))
        # The transaction was rolled back, and running it again may succeed.
        # After 25P03, the handler would wait too long again.
        self.is_temporary = self.sqlstate != '25P03' and (self.lost or has_stale_plan or self.sqlstate in ('40001', '40P01', '55P03'))
        # A statement timeout, a lack of resources or a read-only server. A later retry may succeed, but one at once would only add load.
        self.is_overload = (self.sqlstate or '').startswith(('57014', '53', '25006'))

    def __str__(self):
        return f'{self.sqlstate or "connection lost"}: {str(self.__cause__).partition(chr(10))[0]}'

    def caused(self, error):
        """Whether an exception of the handler comes from this error."""
        while error is not None and error is not self.__cause__:
            error = error.__cause__ or error.__context__
        return error is not None


def is_stale_plan(error: BaseException) -> bool:
    """Whether a table has changed since the driver prepared the statement. The message can be translated, and the SQLSTATE has other uses."""
    source = getattr(error, 'server_source_function', None) or getattr(getattr(error, 'diag', None), 'source_function', None)
    return source == 'RevalidateCachedQuery'


def is_lost(error):
    """Whether an error that did not come from the server means that the connection is lost. Drivers have different classes for it."""
    kinds = {kind.__name__ for kind in type(error).__mro__}
    return 'OSError' in kinds or 'OperationalError' in kinds or 'InterfaceError' in kinds and 'closed' in str(error)
