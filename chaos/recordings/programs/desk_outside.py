"""Plays the help desk's outside hosts, which have no spans: a language model and a mail service."""

import os
import random
import time
from typing import Any

import fastapi
import uvicorn

REPLY = "Thank you for the report.\nPlease sign out, sign in again, and tell us if it still happens."
random.seed(0)
app = fastapi.FastAPI()


@app.post("/v1/chat/completions")
def complete(request: dict[str, Any]) -> object:
    time.sleep(random.uniform(0.25, 0.4))
    read, written = len(str(request["messages"])) // 4, len(REPLY) // 4
    return {
        "id": f"chatcmpl-{random.getrandbits(32):x}",
        "model": request["model"],
        "choices": [{"index": 0, "finish_reason": "stop", "message": {"role": "assistant", "content": REPLY}}],
        "usage": {"prompt_tokens": read, "completion_tokens": written, "total_tokens": read + written},
    }


@app.post("/v1/mail")
def mail() -> None:
    time.sleep(random.uniform(0.04, 0.06))


uvicorn.run(app, host="127.0.0.1", port=int(os.environ["PORT"]), log_level="critical", timeout_keep_alive=600)
