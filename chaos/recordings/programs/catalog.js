// Express answers GraphQL queries, and asks an outside host for quotes.
const express = require("express");
const { buildSchema, graphql } = require("graphql");

const schema = buildSchema("type Item { id: Int, price: Int } type Query { items: [Item] }");
const items = Array.from({ length: 270 }, (_, id) => ({ id, price: async () => 3 * id }));

const app = express();
app.get("/graphql", async (request, response) => {
  const source = String(request.query.query);
  response.json(await graphql({ schema, source, rootValue: { items: () => items } }));
});
app.get("/quotes/:currency", async (request, response) => {
  const url = `http://${process.env.PEER}/rates`;
  let answer = await fetch(url);
  if (answer.status === 503) answer = await fetch(url);
  if (request.params.currency !== "EUR") throw new RangeError("the currency is unknown");
  response.sendStatus(answer.ok ? 200 : 502);
});
app.listen(Number(process.env.PORT), "127.0.0.1");
