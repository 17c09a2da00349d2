// Checks what changes do to the data: node changes.js URL DIRECTORY OTTLA BOOTSTRAP KCAT.
// The broker has no logins. Connectors may use the directory.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import {
  api,
  check,
  checkOnPhone,
  connect,
  dialog,
  fill,
  follow,
  main,
  page,
  press,
  refused,
  run,
  see,
  submit,
  visit,
} from "./browser.js";

const [address = "", directory, binary = "", bootstrap = "", kcat = ""] = process.argv.slice(2);
const STRINGS = "value.converter=org.apache.kafka.connect.storage.StringConverter";
const DAY_MS = 86_400_000;

/** @type {(program: string, words: string, input?: string) => void} */
function command(program, words, input = "") {
  execFileSync(program, [...words.split(" "), "-b", bootstrap], { input, timeout: 120_000 });
}

/** @type {(name: string, partitions?: number, settings?: object) => Promise<void>} */
function create(name, partitions = 1, settings = {}) {
  return api("POST", "api/topics", { name, partitions, settings });
}

/** @type {(topic: string, ...values: string[]) => Promise<void>} */
function write(topic, ...values) {
  return api("POST", `api/topics/${topic}/records`, {
    records: values.map((value) => ({ value })),
  });
}

/** @type {(topic: string, query?: string) => Promise<any[]>} */
async function read(topic, query = "") {
  return (await api("GET", `api/topics/${topic}/records?order=oldest&raw=true&${query}`)).records;
}

/** Waits until the topic has so many records. @type {(topic: string, count: number) => Promise<void>} */
async function filled(topic, count) {
  const signal = AbortSignal.timeout(120_000);
  while ((await read(topic)).length < count) await setTimeout(50, undefined, { signal });
}

/** @param {string} topic */
async function texts(topic) {
  return (await read(topic)).map((it) => it.value.text);
}

/** @type {(subject: string, fields: object[]) => Promise<void>} */
function register(subject, fields) {
  const schema = JSON.stringify({ type: "record", name: "Row", fields });
  return api("POST", `subjects/${subject}/versions`, { schema });
}

/** @type {(topic: string, record: any) => Promise<void>} */
async function editCopy(topic, { partition, offset }) {
  await visit(`topics/${topic}/records/${partition}/${offset}`);
  await see(`Partition ${partition}, offset ${offset}`);
  await press("Edit a copy");
}

/** @param {string} text */
async function preview(text) {
  await press("Preview", dialog);
  await dialog.getByText(text).first().waitFor();
}

/** @type {(name: string, text: string) => Promise<void>} */
async function chooseFile(name, text) {
  await press("Import");
  const file = { name, mimeType: "text/plain", buffer: Buffer.from(text) };
  await dialog.getByLabel("File").setInputFiles(file);
}

/** Submits the export dialog, and returns the file. @param {Record<string, string>} fields */
async function download(fields = {}) {
  const [file] = await Promise.all([page.waitForEvent("download"), submit(fields)]);
  return readFileSync(await file.path(), "utf8");
}

/** @param {string} file */
function valuesIn(file) {
  return file.match(/.+/g)?.map((line) => JSON.parse(line).value.text);
}

async function keysOfOtherClients() {
  await connect(address);
  const keys = Array.from({ length: 30 }, (_, n) => `sku-${n}`);
  // The default of librdkafka, and those of Java and Sarama.
  for (const partitioner of ["consistent_random", "murmur2_random", "fnv1a_random"]) {
    const topic = `prices.${partitioner}`;
    await create(topic, 7, { "cleanup.policy": "compact" });
    const lines = keys.map((key) => `${key}:old\n`).join("");
    command(kcat, `-P -K: -t ${topic} -X partitioner=${partitioner}`, lines);
    await editCopy(topic, (await read(topic, "key=sku-4"))[0]);
    await submit({ Value: "copied" });
    await editCopy(topic, (await read(topic, "key=sku-5"))[0]);
    await submit({ "Value format": "null" });
    await editCopy(topic, (await read(topic, "key=sku-6"))[0]);
    await submit({ Key: "sku-7", Value: "from another key" });
    await visit(`topics/${topic}`);
    await press("Produce");
    await submit({ Key: "sku-8", Value: "typed" });
    await press("Produce");
    await submit({ Key: "sku-9", "Value format": "null" });
    // These are the records that compaction keeps.
    const left = (await read(topic, "latest=true")).filter((it) => it.value);
    const changed = ["sku-4 copied", "sku-7 from another key", "sku-8 typed"];
    const untouched = keys.filter((key) => !/-[45789]$/.test(key)).map((key) => `${key} old`);
    assert.deepEqual(
      left.map((it) => `${it.key.text} ${it.value.text}`).sort(),
      [...changed, ...untouched].sort(),
    );
  }
}

async function editedCopies() {
  await create("events", 3);
  const fields = [
    { name: "note", type: "string" },
    { name: "amount", type: ["null", "int", "long"] },
    { name: "size", type: ["string", { type: "enum", name: "Size", symbols: ["S"] }] },
    { name: "blob", type: ["string", "bytes"] },
  ];
  await register("events-value", fields);
  // The note "a", the long 5, the symbol S and the byte 1.
  const unions = "040a0200020201";
  const value = { format: "hex", text: `00000000010261${unions}` };
  const headers = [
    { name: "try", value: "1" },
    { name: "trace", value: { format: "hex", text: "ff0d0a" } },
    { name: "old", value: "x" },
    { name: "none", value: null },
  ];
  await api("POST", "api/topics/events/records", {
    records: [{ partition: 2, key: "k", value, headers }],
  });
  const hex = (/** @type {any} */ data) =>
    data && Buffer.from(data.base64, "base64").toString("hex");
  const [original] = await read("events");
  await editCopy("events", original);
  await dialog.getByLabel("Remove").nth(2).check();
  await fill({ Value: original.value.text.replace('"a"', '"b"'), "Header try": "2" });
  await check("edit-copy");
  await checkOnPhone("edit-copy");
  await submit();
  const copy = (await read("events"))[1];
  assert.deepEqual([copy.partition, hex(copy.value)], [2, `00000000010262${unions}`]);
  assert.deepEqual(
    copy.headers.map((/** @type {any} */ it) => `${it.name} ${hex(it.value)}`),
    ["try 32", "trace ff0d0a", "none null"],
  );

  await register("events-value", [...fields, { name: "coupon", type: "string", default: "" }]);
  await editCopy("events", original);
  await submit({ Value: original.value.text.replace("{", '{"coupon":"FREE",') });
  const newer = (await read("events"))[2].value;
  assert.deepEqual([newer.schema_id, JSON.parse(newer.text).coupon], [2, "FREE"]);
}

async function writesUseTheSchema() {
  await Promise.all([create("plain"), create("sales")]);
  await register("sales-value", [
    { name: "price", type: "double" },
    { name: "day", type: { type: "int", logicalType: "date" } },
  ]);
  await visit("topics/sales");
  await chooseFile("sales.csv", "PRICE;Day\n1.234,50;31.12.2026\n");
  await fill({ "Date format": "%d.%m.%Y" });
  await dialog.getByLabel("decimal commas").check();
  await check("import");
  await checkOnPhone("import");
  await submit();
  await visit("topics/plain");
  await press("Produce");
  await submit({ Topic: "sales", Value: '{"price": 2.5, "day": "2027-01-01"}' });
  await press("Produce");
  await refused("[schema]", { Topic: "sales", Value: "on purpose" });
  await dialog.getByLabel("Do it anyway").check();
  await submit();
  assert.deepEqual(
    (await read("sales")).map(({ value }) => `${value.format} ${value.text}`),
    ['avro {"price":1234.5,"day":20818}', 'avro {"price":2.5,"day":20819}', "text on purpose"],
  );
}

async function files() {
  await Promise.all([create("lines"), create("lines.copy")]);
  const lines = [1, 2, 3, 4].map((n) => `{"n":${n}}`);
  await visit("topics/lines");
  await chooseFile("large.jsonl", `${lines[0]}\n{"n":"${"x".repeat(2 << 20)}"}\n`);
  await refused("line 2");
  await press("Cancel", dialog);
  await chooseFile("lines.jsonl", lines.join("\n"));
  await submit();
  await see("4 records ·");
  await press("Export");
  await write("lines", "not listed yet");
  assert.deepEqual(valuesIn(await download({ "At most": "2" })), [lines[3], lines[2]]);
  await page.route("**/export?*", (it) => it.fulfill({ status: 429, json: { message: "busy" } }));
  await press("Export");
  await refused("busy");
  await press("Cancel", dialog);
  await page.unroute("**/export?*");
  for (const id of ["0/0", "0/2"]) await main.getByLabel(`Select record ${id}`).check();
  await press("Export 2");
  const ticked = await download();
  assert.deepEqual(valuesIn(ticked), [lines[0], lines[2]]);
  await visit("topics/lines.copy");
  await chooseFile("lines.jsonl", ticked);
  await submit({ "Key field": "key" });
  assert.deepEqual(await texts("lines.copy"), [lines[0], lines[2]]);
}

async function periodsAndResends() {
  await Promise.all([create("clicks"), create("clicks.copy")]);
  const now = Date.now();
  const records = [5, 3, 1, 3, 5].map((days, n) => ({
    value: `click ${n}`,
    timestamp: now - days * DAY_MS,
  }));
  await api("POST", "api/topics/clicks/records", { records });
  await visit(`topics/clicks?since=${now - 4 * DAY_MS}&until=${now - 2 * DAY_MS}`);
  await see("2 records ·", "click 1", "click 3");
  await press("Export");
  assert.deepEqual(valuesIn(await download()), ["click 1", "click 3"]);
  await press("Resend all");
  await fill({ Topic: "clicks.copy" });
  await preview("2 records to clicks.copy");
  await api("POST", "api/topics/clicks/records", { records });
  await submit();
  assert.deepEqual(await texts("clicks.copy"), ["click 1", "click 3"]);
}

async function staleReset() {
  await create("orders");
  await write("orders", ..."abcdefgh");
  const commit = (/** @type {number} */ offset) =>
    api("PUT", "api/groups/billing/offsets", {
      offsets: [{ topic: "orders", partition: 0, offset }],
    });
  const committed = async () => (await api("GET", "api/groups/billing")).partitions[0].committed;
  await commit(8);
  await visit("groups/billing");
  await press("Reset offsets");
  await fill({ "Move to": "shift", "Shift by": "-1" });
  await preview("Reads 1 again");
  await commit(3);
  await refused("since the preview");
  assert.deepEqual(await dialog.locator("td.number").allTextContents(), [
    "0",
    "3",
    "2",
    "Reads 1 again",
  ]);
  assert.equal(await committed(), "3");
  await check("stale-reset");
  await submit();
  assert.equal(await committed(), "2");
}

async function redrive() {
  await api("POST", "api/queues", { topic: "jobs", partitions: 1 });
  /** @type {(total: number, ...jobs: string[]) => Promise<void>} */
  const fail = async (total, ...jobs) => {
    await write("jobs", ...jobs);
    command(binary, "console-share-consumer --topic jobs --group jobs --reject --max-messages 2");
    await filled("dlq.jobs", total);
  };
  await fail(2, "a", "b");
  await visit("groups/jobs");
  await press("Redrive");
  await preview("2 records to jobs");
  await fail(4, "c", "d");
  await submit();
  await see("Redrove 2 records");
  assert.deepEqual(await texts("jobs"), [..."abcdab"]);
  await visit("groups/jobs.redrive");
  await see("were redriven");
  await press("Delete group");
  await refused("would repeat up to 2 records");
}

async function trim() {
  await visit("topics/orders");
  await press("Delete records");
  await fill({ Delete: "offset", Offset: "2" });
  await preview("deletes 2 records");
  await check("trim");
  await checkOnPhone("trim");
  await submit({ "Type the name to confirm": "orders" });
  assert.deepEqual(await texts("orders"), [..."cdefgh"]);
  await press("Delete records");
  await preview("deletes 6 records");
  await write("orders", "later");
  await submit({ "Type the name to confirm": "orders" });
  assert.deepEqual(await texts("orders"), ["later"]);

  await visit("topics/jobs");
  await press("Delete records");
  await refused("[waiting-jobs]");
  await dialog.getByLabel("Do it anyway").check();
  await preview("for good");
  await submit({ "Type the name to confirm": "jobs" });
  await visit("topics/prices.fnv1a_random");
  await press("Delete records");
  await refused(/^prices\.fnv1a_random was not trimmed.*compacted/);
  await press("Cancel", dialog);
}

/** @type {(Name: string, kind: string, fields: Record<string, string>) => Promise<void>} */
async function createConnector(Name, kind, fields) {
  await visit("connectors");
  await press("Create connector");
  const Class = `org.apache.kafka.connect.file.FileStream${kind}Connector`;
  await submit({ Name, Class, ...fields, "Further configuration": STRINGS });
}

/** @param {string} action */
async function control(action) {
  await press(action);
  await submit();
}

/** @type {(name: string, offsets: string) => Promise<void>} */
async function deleteConnector(name, offsets) {
  await press("Delete");
  await submit({
    "Its offsets and PostgreSQL replication slot": offsets,
    "Type the name to confirm": name,
  });
}

async function sink() {
  await create("letters");
  const now = Date.now();
  const records = [3, 2, 1].map((days) => ({ value: `${days}`, timestamp: now - days * DAY_MS }));
  await api("POST", "api/topics/letters/records", { records });
  const fields = { topics: "letters,leters", file: `${directory}/letters.txt` };
  const nextOffset = main.locator("[data-label='Next offset']", { hasText: "3" });
  /** @param {number} count */
  const written = (count) =>
    main.locator("[data-label='Records since start']", { hasText: `${count}` }).waitFor();
  await createConnector("archive", "Sink", fields);
  await see(/leters does not exist/);
  await follow("Connectors");
  await see("Warning");
  await follow("archive");
  await written(3);
  await control("Stop");
  await nextOffset.waitFor();
  await press("Reset offsets");
  const local = await page.evaluate(
    (ms) => new Date(ms - new Date(ms).getTimezoneOffset() * 60_000).toJSON().slice(0, 16),
    now - 2.5 * DAY_MS,
  );
  await fill({ "Move to": "timestamp", "Local time": local });
  await preview("Reads 2 again");
  await check("rewind-sink");
  await submit();
  await control("Resume");
  await written(2);
  await control("Stop");
  await nextOffset.waitFor();
  assert.equal(readFileSync(fields.file, "utf8"), "3\n2\n1\n2\n1\n");
  await deleteConnector("archive", "keep");
  await createConnector("archive", "Sink", fields);
  await see("An earlier connector with this name", "Stopped");
  await check("inherited-offsets");
  await checkOnPhone("connector");
  await deleteConnector("archive", "delete");
  await createConnector("archive", "Sink", fields);
  await written(3);
}

async function source() {
  const file = `${directory}/input.txt`;
  writeFileSync(file, "one\n");
  await create("input");
  await createConnector("reader", "Source", { file, topic: "input" });
  await filled("input", 1);
  await control("Stop");
  await see(/"position":4/);
  await check("source-offsets");
  await control("Delete offsets");
  await see("No offsets yet");
  await control("Resume");
  await filled("input", 2);
}

async function outages() {
  const search = /\/records(\?|$)/;
  await page.route(search, (it) => it.abort());
  await visit("topics/orders");
  await see("The node does not respond");
  await page.unroute(search);
  await see("1 record ·");

  await visit("");
  await see("Checked at");
  const healthy = await api("GET", "api/cluster");
  const json = { ...healthy, status: "degraded", problems: ["broker 2 is down"] };
  // The next regular check is 30 seconds away.
  const checked = page.waitForRequest("**/api/doctor", { timeout: 25_000 });
  await page.route("**/api/cluster", (it) => it.fulfill({ json }));
  await Promise.all([checked, see("The cluster is degraded")]);
}

await run(
  keysOfOtherClients,
  editedCopies,
  writesUseTheSchema,
  files,
  periodsAndResends,
  staleReset,
  redrive,
  trim,
  sink,
  source,
  outages,
);
