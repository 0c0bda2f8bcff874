"""The tables of the services contract_*.py, for SQLAlchemy."""
from sqlalchemy import Column, Integer, Text
from sqlalchemy.orm import declarative_base

Base = declarative_base()


class Effect(Base):
    __tablename__ = 'effects'
    name = Column(Text, primary_key=True)


class Customer(Base):
    __tablename__ = 'customers'
    id = Column(Integer, primary_key=True)
    name = Column(Text)
