"""The tables in schema.sql as models of SQLAlchemy. Used by fastapi_service.py and flask_service.py."""
import uuid

from sqlalchemy import Column, DateTime, ForeignKey, Integer, LargeBinary, Text, func
from sqlalchemy.dialects.postgresql import UUID
from sqlalchemy.orm import declarative_base

Base = declarative_base()


def new_id():
    return Column(UUID(as_uuid=True), primary_key=True, default=uuid.uuid4)


def owner():
    return Column(ForeignKey('principals.id'), nullable=False)


class Principal(Base):
    __tablename__ = 'principals'
    id = new_id()


class Order(Base):
    __tablename__ = 'orders'
    id = new_id()
    principal_id = owner()
    sku = Column(Text)
    quantity = Column(Integer)
    version = Column(Integer, default=1)
    created_at = Column(DateTime(timezone=True), server_default=func.now())

    def document(self):
        return {'id': str(self.id), 'version': self.version, 'sku': self.sku, 'quantity': self.quantity}


class Token(Base):
    __tablename__ = 'tokens'
    id = new_id()
    principal_id = owner()
    secret_sha256 = Column(LargeBinary)


class Note(Base):
    __tablename__ = 'notes'
    id = new_id()
    principal_id = owner()
    text = Column(Text)
