// Express reserves an item by gRPC.
const grpc = require("@grpc/grpc-js");
const express = require("express");

const reserve = {
  path: "/shop.Stock/Reserve",
  requestStream: false,
  responseStream: false,
  requestSerialize: Buffer.from,
  requestDeserialize: String,
  responseSerialize: Buffer.from,
  responseDeserialize: String,
};
const Stock = grpc.makeGenericClientConstructor({ reserve }, "Stock");
const stock = new Stock(String(process.env.PEER), grpc.credentials.createInsecure());

const app = express();
app.get("/buy/:item", (request, response) => {
  stock.reserve(request.params.item, (/** @type {Error | null} */ error) => {
    response.sendStatus(error ? 502 : 200);
  });
});
app.listen(Number(process.env.PORT), "127.0.0.1");
