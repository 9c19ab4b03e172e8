// Express publishes orders to an exchange of RabbitMQ. With QUEUE, the program is a worker too.
const amqp = require("amqplib");
const express = require("express");

amqp.connect(`amqp://${process.env.PEER}`).then(async (connection) => {
  const channel = await connection.createChannel();
  await channel.assertExchange("shop", "topic");
  const queue = process.env.QUEUE;
  if (queue) {
    await channel.assertQueue(queue);
    await channel.bindQueue(queue, "shop", "order.*");
    await channel.consume(queue, (message) => {
      if (!message) return;
      const isPaid = String(message.content) === "paid";
      if (isPaid) channel.ack(message);
      else channel.nack(message, false, false);
      console.log(isPaid ? "ack" : "nack");
    });
  }

  const app = express();
  app.get("/orders/:state", (request, response) => {
    channel.publish("shop", "order.placed", Buffer.from(request.params.state));
    response.sendStatus(202);
  });
  app.listen(Number(process.env.PORT), "127.0.0.1");
});
