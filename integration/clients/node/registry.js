// @ts-check
// KafkaJS with its registry client: `registry.js REGISTRY_URL HOST:PORT`. Reads order 1 from the
// topics avro, protobuf and json, and writes order 2.
const assert = require("node:assert");
const { SchemaRegistry, SchemaType } = require("@kafkajs/confluent-schema-registry");
const { Kafka, logLevel } = require("kafkajs");

/** @type {(host: string, broker: string) => Promise<void>} */
async function main(host, broker) {
  const registry = new SchemaRegistry({ host });
  const kafka = new Kafka({ brokers: [broker], logLevel: logLevel.NOTHING });
  const [producer, consumer] = [kafka.producer(), kafka.consumer({ groupId: "node" })];
  const topics = ["avro", "protobuf", "json"];
  await Promise.all([producer.connect(), consumer.connect()]);
  await consumer.subscribe({ topics, fromBeginning: true });
  /** @type {Map<string, Buffer>} */
  const values = new Map();
  await new Promise((resolve) =>
    consumer.run({
      eachMessage: async ({ topic, message: { value } }) => {
        if (value && values.set(topic, value).size === topics.length) resolve(null);
      },
    }),
  );
  const proto = `syntax = "proto3"; package shop; import "geo/place.proto";
    message Order { int32 id = 1; geo.Place at = 2; }`;
  const references = [{ name: "geo/place.proto", subject: "geo/place.proto", version: 1 }];
  // This text must get the id of the descriptor that Python has registered.
  await registry.register(
    { type: SchemaType.PROTOBUF, schema: proto, references },
    { subject: "js-value" },
  );
  for (const [topic, first] of [...values]) {
    const { id, at } = await registry.decode(first);
    const schemaId = await registry.getLatestSchemaId(`${topic}-value`);
    const value = await registry.encode(schemaId, { id: id + 1, at });
    // This client writes no message indexes, without which Confluent's cannot read Protobuf.
    await producer.send({ topic: topic === "protobuf" ? "js" : topic, messages: [{ value }] });
  }
  /** @type {(type: string) => Promise<{id: number}>} */
  const register = (type) => {
    const schema = { type: "record", namespace: "js", name: "R", fields: [{ name: "a", type }] };
    return registry.register({ type: SchemaType.AVRO, schema: JSON.stringify(schema) });
  };
  assert.equal((await register("int")).id + 1, (await register("long")).id);
  await assert.rejects(register("string"), /field R\.a: long cannot be read as string/);
}

main(process.argv[2], process.argv[3]).then(() => process.exit(0));
