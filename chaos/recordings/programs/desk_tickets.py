"""A pod of the help desk's tickets. It reads the planted fault from a file, so that no span shows the switch."""

import json
import os
import pathlib
import random
import time
from typing import Annotated, Any

import fastapi
import sqlalchemy
import uvicorn

random.seed(os.environ["POD"])
engine = sqlalchemy.create_engine("sqlite:///desk.db")


def planted(key: str) -> object:
    return json.loads(pathlib.Path("fault.json").read_text()).get(key)


def work(milliseconds: float) -> None:
    time.sleep(milliseconds * random.lognormvariate(0, 0.2) / 1000)


@sqlalchemy.event.listens_for(engine, "do_execute")
def wait_for_database(cursor: object, statement: str, *_: object) -> None:
    """This runs inside the statement's span."""
    work(180 if statement == planted("statement") else 30 if "LIKE" in statement else 12)


def select(statement: str, **values: object) -> list[Any]:
    with engine.connect() as connection:
        return list(connection.scalars(sqlalchemy.text(statement), values))


def admit(customer: Annotated[str, fastapi.Header()]) -> None:
    if planted("status") == 503 and random.random() < 0.5:
        raise fastapi.HTTPException(503)
    work(200 if os.environ["POD"] == planted("pod") else 20)
    if customer == planted("customer"):
        raise LookupError("the plan has no response time")


app = fastapi.FastAPI(dependencies=[fastapi.Depends(admit)])


@app.get("/inbox")
def inbox() -> list[str]:
    ids = select("SELECT ticket FROM comments GROUP BY ticket ORDER BY max(rowid) DESC LIMIT 20")
    return select("SELECT subject FROM tickets WHERE id >= :first ORDER BY id DESC", first=min(ids))


@app.get("/search")
def search(text: str) -> list[str]:
    work(230 if os.environ["VERSION"] == planted("version") else 35)
    return select("SELECT subject FROM tickets WHERE subject LIKE :pattern", pattern=f"%{text}%")


@app.get("/tickets/{number}")
def ticket(number: int) -> list[str]:
    subject = select(f"SELECT subject FROM tickets WHERE id = {number} AND state <> 'deleted'")
    return subject + select("SELECT body FROM comments WHERE ticket = :number", number=number)


uvicorn.run(app, host="127.0.0.1", port=int(os.environ["PORT"]), log_level="critical", timeout_keep_alive=600)
