// With ottla on PATH, run `npm install && npm test`.
import assert from "node:assert/strict";
import { test } from "node:test";
import { Kafka, Partitioners } from "kafkajs";
import { startOttla } from "./ottla.js";

test("billing sees the order", { timeout: 30_000 }, async (t) => {
  const ottla = await startOttla({ "num.partitions": 3 });
  const kafka = new Kafka({ brokers: [ottla.bootstrap_servers] });
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
  // A disconnect waits for the current fetch, by default for five seconds.
  const consumer = kafka.consumer({ groupId: "billing", maxWaitTimeInMs: 50 });
  t.after(async () => {
    await Promise.allSettled([producer.disconnect(), consumer.disconnect()]);
    await ottla.stop();
  });

  await producer.connect();
  await producer.send({ topic: "orders", messages: [{ value: "one espresso" }] });

  await consumer.connect();
  await consumer.subscribe({ topic: "orders", fromBeginning: true });
  const { message } = await new Promise((resolve) => consumer.run({ eachMessage: resolve }));
  assert.equal(message.value.toString(), "one espresso");
});
