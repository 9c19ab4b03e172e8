// The help desk's GraphQL gateway. It calls the pods of `tickets` in turn, and retries a 503.
const { setTimeout: sleep } = require("node:timers/promises");
const { trace } = require("@opentelemetry/api");
const express = require("express");
const { buildSchema, graphql } = require("graphql");

/** @typedef {{customer: string}} User */

const ATTEMPTS = 4;
const pods = String(process.env.PODS).split(",");
let calls = 0;

/** @type {(path: string, user: User) => Promise<unknown>} */
async function tickets(path, user) {
  for (let attempt = 1; ; attempt++) {
    const url = `http://${pods[calls++ % pods.length]}${path}`;
    const answer = await fetch(url, { headers: { customer: user.customer } });
    const body = await answer.text();
    if (answer.ok) return JSON.parse(body);
    if (answer.status !== 503 || attempt === ATTEMPTS) {
      throw new Error(`tickets answered ${answer.status}`);
    }
    await sleep(20 * attempt);
  }
}

const schema = buildSchema(`type Query {
  inbox: [String], search(text: String): [String], ticket(id: Int): [String], reply(id: Int): String
}`);
/** @type {Record<string, (given: {id?: number, text?: string}, user: User) => unknown>} */
const rootValue = {
  inbox: (_, user) => tickets("/inbox", user),
  search: ({ text }, user) => tickets(`/search?text=${text}`, user),
  ticket: ({ id }, user) => tickets(`/tickets/${id}`, user),
  reply: async ({ id }, user) => {
    const answer = await fetch(`http://${process.env.PEER}/replies`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify(await tickets(`/tickets/${id}`, user)),
    });
    return answer.json();
  },
};

const app = express();
app.post("/graphql", express.json(), async (request, response) => {
  const { query: source, variables: variableValues } = request.body;
  const contextValue = { customer: request.headers.customer };
  const result = await graphql({ schema, rootValue, source, variableValues, contextValue });
  response.status(result.errors ? 502 : 200).json(result);
});
// Before Express takes a request, the active span is that of the server.
app.listen(Number(process.env.PORT), "127.0.0.1").prependListener("request", (request) => {
  trace.getActiveSpan()?.setAttribute("customer.id", String(request.headers.customer));
});
