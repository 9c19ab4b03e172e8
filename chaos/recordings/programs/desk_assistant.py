"""The help desk's assistant asks a language model for a reply to a ticket."""

import os

import fastapi
import openai
import uvicorn

client = openai.OpenAI(base_url=f"http://{os.environ['PEER']}/v1", api_key="unused")
app = fastapi.FastAPI()


@app.post("/replies")
def reply(ticket: list[str]) -> str | None:
    completion = client.chat.completions.create(
        model="gpt-4o-mini",
        messages=[
            {"role": "system", "content": "You work at a help desk. Draft a short reply to this ticket."},
            {"role": "user", "content": "\n".join(ticket)},
        ],
    )
    return completion.choices[0].message.content


uvicorn.run(app, host="127.0.0.1", port=int(os.environ["PORT"]), log_level="critical", timeout_keep_alive=600)
