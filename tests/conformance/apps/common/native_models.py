"""The tables of the native handlers for SQLAlchemy, and their work in a synchronous session."""

import contextlib
from pathlib import Path

from sqlalchemy import Column, MetaData, Text, select, text
from sqlalchemy.exc import DBAPIError, IntegrityError
from sqlalchemy.orm import Session, declarative_base

CSV_FILE = Path(__file__).with_name("orders.csv")
RULES = {"/native/own/*": {"atomic": False}}

Base = declarative_base(metadata=MetaData(schema="conformance"))


class Effect(Base):
    __tablename__ = "effects"
    name = Column(Text, primary_key=True)


class Customer(Base):
    __tablename__ = "customers"
    name = Column(Text, primary_key=True)


def write(session: Session, name: str, statement: str | None = None) -> None:
    session.add(Effect(name=name))
    session.flush()
    if statement:
        session.execute(text(statement))
    session.commit()


def write_and_roll_back(session: Session) -> None:
    with contextlib.suppress(LookupError), session.begin():
        session.add(Effect(name="undone"))
        session.flush()
        raise LookupError


def go_on_after_errors(session: Session) -> None:
    write(session, "order")
    for statement in "NO STATEMENT", "SELECT 1 / 0":
        try:
            session.execute(text(statement))
        except DBAPIError:
            session.rollback()
    try:
        session.add(Customer(name="found"))
        session.commit()
    except IntegrityError:
        session.rollback()
        write(session, session.scalars(select(Customer)).one().name)
