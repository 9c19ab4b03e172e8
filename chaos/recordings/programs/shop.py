"""FastAPI keeps items in SQLite, through SQLAlchemy. Each request runs one statement, and handles no exception."""

import os
import sqlite3

import fastapi
import sqlalchemy
import uvicorn

sqlite3.connect("shop.db").executescript("""
    DROP TABLE IF EXISTS items;
    CREATE TABLE items (name TEXT UNIQUE, pieces INTEGER);
    INSERT INTO items VALUES ('tea', 4), ('air', 0), ('salt', 1);
""")
engine = sqlalchemy.create_engine("sqlite:///shop.db")
app = fastapi.FastAPI()
PRICES = {"tea": 12, "air": 1}


@app.get("/prices/{name}")
def price(name: str) -> float:
    with engine.connect() as connection:
        pieces: int = connection.scalar(sqlalchemy.text("SELECT pieces FROM items WHERE name = :name"), {"name": name})
    return PRICES[name] / pieces


@app.get("/add/{name}")
def add(name: str) -> None:
    with engine.begin() as connection:
        connection.execute(sqlalchemy.text("INSERT INTO items VALUES (:name, 1)"), {"name": name})


uvicorn.run(app, host="127.0.0.1", port=int(os.environ["PORT"]), log_level="critical")
