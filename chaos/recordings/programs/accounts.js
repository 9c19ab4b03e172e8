// Fastify serves profiles, for which it asks another instance of this program for the account.
const app = require("fastify").fastify();

app.addHook("onRequest", async (_, reply) => {
  reply.header("cache-control", "no-store");
});
app.get("/profiles/:name", async (request, reply) => {
  const path = request.url.replace("profiles", "accounts");
  const answer = await fetch(`http://${process.env.PEER}${path}`);
  reply.code(answer.ok ? 200 : 502);
  return answer.text();
});
app.get("/accounts/:name", async (request) => {
  if (request.url.endsWith("/damaged")) throw new TypeError("the account has no owner");
  return { balance: 7 };
});
app.listen({ port: Number(process.env.PORT), host: "127.0.0.1" });
