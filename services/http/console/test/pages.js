// Uses every page: node pages.js URL DIRECTORY OTTLA. The broker has logins and ACLs, the super
// user admin, and an open transaction of `checkout`. Connectors may write to the directory.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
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

const [address = "", directory, binary = ""] = process.argv.slice(2);
const MARKUP = "<img src=x onerror=alert(1)>";
const NAME = `a/b?c#d%41&"é ${MARKUP}`;
const LONG = "9007199254740993";

/** @type {(user: string, password: string) => Promise<void>} */
async function logIn(User, Password) {
  await fill({ User, Password }, main);
  await page.keyboard.press("Enter");
}

async function login() {
  await connect(address);
  await logIn("admin", "wrong");
  await main.getByRole("alert").waitFor();
  await check("login");
  await logIn("admin", "secret");
  await see("Healthy", "1 of 1", "Checked at", /^SASL_PLAINTEXT:\/\/.+:\d+$/);
  await check("overview");
}

async function topics() {
  await visit("topics");
  await press("Create topic");
  await refused("would be 10 bytes", { Name: "orders", Settings: "retention.bytes=10" });
  await submit({ Name: "orders", Partitions: "1", Settings: "retention.ms=86400000" });
  await see("No records yet");
  await follow("Partitions");
  await press("Add partitions");
  await submit({ "New total": "2" });
  await main.getByRole("link", { name: "1", exact: true }).waitFor();
  await check("partitions");
  await visit("topics/orders/settings?settings=86400000&changed=true");
  await press("Edit");
  await refused("would be 7 milliseconds", { Value: "7" });
  await submit({ Value: "172800000" });
  await fill({ "Filter settings": "" }, main);
  await see("2 d");
  await check("settings");
  await visit("topics/orders/settings?settings=enable");
  await press("Edit", main.locator("tr", { hasText: "ottla.delayed.delivery.enable" }));
  await submit({ Value: "true" });
  await main
    .locator("tr", { hasText: "ottla.delayed" })
    .getByText("true", { exact: true })
    .waitFor();
  await see("remote.storage.enable");
  await fill({ "Filter settings": "compression" }, main);
  await see("compression.gzip.level");
  assert.equal(await main.getByText("compression.lz4.level").count(), 0);
}

async function records() {
  const plain = Array.from({ length: 60 }, (_, n) => ({
    partition: 0,
    key: `k${n % 3}`,
    value: `{"n":${n}}`,
    timestamp: Date.now() - 7_200_000,
  }));
  await api("POST", "api/topics/orders/records", { records: plain });
  await visit("topics/orders");
  await press("Produce");
  await fill({
    Key: MARKUP,
    Value: `{"id":${LONG},"${MARKUP}":"a,{\\"b"}`,
    Headers: `h=${MARKUP}`,
    Partition: "0",
  });
  await check("produce");
  await submit();
  await main.getByText(LONG).click();
  await see(`"id": ${LONG},`, `"${MARKUP}": "a,{\\"b"`);
  await check("records");
  await follow("Older");
  await see("11 records ·");
  await page.goBack();
  await follow("Link to record 0/60");
  await page.reload();
  await press("Bytes");
  await see("7b 22 69 64");
  await check("record");
}

async function search() {
  await visit("topics/orders");
  await press("Filters");
  await fill({ "CEL expression": "value.n >= 56" }, main);
  await page.keyboard.press("Enter");
  await see("4 records ·");
  await fill({ "Start at offset": "1,000" }, main);
  await page.keyboard.press("Enter");
  await see("'1,000' is not a whole number");
  await page.goBack();
  await see("4 records ·");
  await press("Save filter");
  await submit({ Name: MARKUP });
  await follow("Clear");
  await see("50 records ·");
  await fill({ "Exact key": "k1", "Value decoder": "hex" }, main);
  await see("20 records ·");
  await main.getByLabel("Latest value per key").check();
  await see("1 record ·", Buffer.from('{"n":58}').toString("hex"));
  await follow(MARKUP);
  await see("4 records ·");
  assert.equal(await main.getByLabel("Exact key").inputValue(), "");
  await check("search");
  await press("Live");
  await see("Listening");
  await api("POST", "api/topics/orders/records", {
    records: [1, 777].map((n) => ({ partition: 1, value: `{"n":${n}}` })),
  });
  await see('{"n":777}', "1 received");
  await check("tail");
}

async function columns() {
  const value = `{"id" : ${LONG}, "tags": [{"a": []}, "]"], "to": {"city": "Z\\u00fcrich:"}, "drink": "Café"}`;
  await api("POST", "api/topics/orders/records", { records: [{ partition: 1, value }] });
  await visit("topics/orders");
  await press("Columns");
  for (const field of ["id", "tags", "to.city"]) await dialog.getByLabel(`value.${field}`).check();
  await check("choose-columns");
  await submit();
  await fill({ "Search records": "zÜrich" }, main);
  await page.keyboard.press("Enter");
  await see("1 record ·");
  await fill({ "Search records": "cAFÉ" }, main);
  await page.keyboard.press("Enter");
  await see("1 record ·");
  assert.deepEqual(await main.locator(".record-field").allTextContents(), [
    LONG,
    '[{"a":[]},"]"]',
    "Zürich:",
  ]);
  await checkOnPhone("columns");
  await page.reload();
  await press("Filters");
  await main.getByLabel("Match case").check();
  await see("No records found");
}

async function transfer() {
  await api("POST", "api/topics", { name: "orders.dlq" });
  const letter = { value: "again", headers: [{ name: "ottla.error.topic", value: "orders" }] };
  await api("POST", "api/topics/orders.dlq/records", { records: [letter, letter] });
  await visit("topics/orders.dlq");
  await press("Resend all");
  await press("Preview", dialog);
  await see("2 records to orders");
  await submit();
  await visit("topics/orders?contains=again");
  await see("2 records ·");
  await press("Export");
  const [download] = await Promise.all([page.waitForEvent("download"), submit()]);
  await press("Import");
  await dialog.getByLabel("File").setInputFiles(await download.path());
  await submit();
  await see("Imported 2 records", "4 records ·");
}

async function groups() {
  const path = `api/groups/${encodeURIComponent(NAME)}`;
  const committed = async () => (await api("GET", path)).partitions[0].committed;
  await api("PUT", `${path}/offsets`, {
    offsets: [{ topic: "orders", partition: 0, offset: "30" }],
  });
  await visit("groups");
  await see(/^2(\.\d)? h$/);
  await check("groups");
  await checkOnPhone("groups", async () => {
    await press("Menu", page.locator("aside"));
    await check("phone-menu");
    await page.locator("aside").getByText("Consumer groups").click();
  });
  await follow(NAME);
  await press("Reset");
  await press("Preview", dialog);
  await see("Reads 30 again");
  await fill({ "Move to": "shift", "Shift by": "-7" });
  await press("Preview", dialog);
  await see("Reads 7 again");
  await check("reset");
  assert.equal(await committed(), "30");
  await submit();
  assert.equal(await committed(), "23");
  // Partition 1 has records, but no committed offset.
  await main.locator(".legend", { hasText: /^lag \d+\+$/ }).waitFor();
  await check("group");
}

async function schemas() {
  /** @param {object[]} more */
  const schema = (...more) =>
    JSON.stringify({
      type: "record",
      name: "Order",
      doc: MARKUP,
      fields: [{ name: "id", type: "long" }, ...more],
    });
  await visit("schemas");
  await press("Register schema");
  await fill({ Subject: ` ${NAME} `, Schema: schema() });
  for (const _ of [1, 2, 3]) await page.keyboard.press("Escape");
  await see("Escape would discard");
  await submit();
  await press("New version");
  await refused("coupon", { Schema: schema({ name: "coupon", type: "string" }) });
  await submit({ Schema: schema({ name: "coupon", type: "string", default: "" }) });
  await press("New version");
  await refused("already version 1, and the latest is still version 2", { Schema: schema() });
  await press("Cancel", dialog);
  await fill({ Compare: "1" }, main);
  await main.locator("ins", { hasText: "coupon" }).waitFor();
  await press("Compatibility");
  await submit({ Level: "FULL" });
  await see("FULL");
  await check("subject");
  await press("Compatibility");
  await submit({ Level: "" });
  await see("BACKWARD by default");
  await api("POST", "subjects/orders-value/versions", { schema: schema() });
  await follow("Schemas");
  await see(NAME, "orders-value");
  await check("schemas");
  await visit("topics/orders?key=typed");
  await press("Produce");
  assert.equal(await dialog.getByLabel("Value format").inputValue(), "registry");
  assert.deepEqual(JSON.parse(await dialog.getByLabel("Value", { exact: true }).inputValue()), {
    id: 0,
  });
  await refused("[schema]", { Value: "espresso", "Value format": "text" });
  await check("produce-text");
  await checkOnPhone("produce");
  await submit({ Key: "typed", Value: `{"id":${LONG}}`, "Value format": "registry" });
  await main.getByText(LONG).click();
  await see("avro, schema 1");
  await press("Edit a copy");
  await submit({ Key: "copy" });
  await visit("topics/orders?key=copy&value_format=hex");
  await see("00000000018280808080808020");
}

async function connectors() {
  const file = `${directory}/letters.txt`;
  await visit("connectors");
  await press("Create connector");
  await fill({
    Name: " archive ",
    Class: "org.apache.kafka.connect.file.FileStreamSinkConnector",
    topics: "orders.dlq",
    file,
    "Further configuration": `value.converter=org.apache.kafka.connect.storage.StringConverter\nnote=${MARKUP}`,
  });
  await check("new-connector");
  await submit();
  await see("Running", MARKUP, /^2$/);
  assert.equal(readFileSync(file, "utf8"), "again\nagain\n");
  await check("connector");
  await press("Pause");
  await submit();
  await follow("Connectors");
  await see("Paused", "Sink");
  await check("connectors");
  await follow("archive");
  await press("Delete");
  await submit({ "Type the name to confirm": "archive" });
  await see("No connectors yet");
}

async function transactions() {
  await visit("topics/payments");
  await see("held back by checkout");
  await visit("transactions");
  await see("checkout", "Running");
  await check("transactions");
  await press("Abort");
  await submit();
  await see("No transaction holds consumers back");
}

async function brokersAndActors() {
  await visit("brokers");
  await follow("Broker 1");
  await see("Size of logs", "auto.create.topics.enable");
  await check("broker");
  await follow("Actors");
  await press("partition");
  await see("partition orders-0", /\d (µs|ms)$/);
  await check("actors");
  await checkOnPhone("actors");
}

async function keyboardAndTheme() {
  await page.keyboard.press("Control+k");
  await fill({ Name: "rs.dl" });
  await dialog.getByText("orders.dlq").waitFor();
  await check("palette");
  await page.keyboard.press("Enter");
  await see("2 records ·");
  await page.keyboard.type("/absent\n");
  await see("No records found");
  await press("Switch theme", page.locator("aside"));
  await page.reload();
  await page.waitForFunction(
    () => getComputedStyle(document.body).backgroundColor === "rgb(14, 17, 22)",
  );
  await press("Switch theme", page.locator("aside"));
}

async function deletion() {
  await visit("topics/orders.dlq");
  await press("Delete records");
  await press("Preview", dialog);
  await fill({ "Type the name to confirm": "orders" });
  await page.keyboard.press("Enter");
  await see("The name does not match");
  assert.equal((await api("GET", "api/topics/orders.dlq")).records, 2);
  await submit({ "Type the name to confirm": "orders.dlq" });
  await see("No records yet");
  await press("Delete topic");
  await submit({ "Type the name to confirm": "orders.dlq" });
  await see("payments");
  await check("topics");
  await main.getByText("orders.dlq").first().waitFor({ state: "detached" });
}

async function newUserAsClient() {
  await visit("security");
  await press("Create user");
  await dialog.getByLabel("Connects to").waitFor();
  await refused("needs a topic", { Name: "till", "In the groups": "tills" });
  await fill({ "In the groups": "", "Produces to": "sales-*", "Consumes from": "sales-*" });
  await check("new-user");
  await press("Create user", dialog);
  await see("Write Topic sales-*", "Read Group till");
  await check("credentials");
  await submit();
  await press("New client files", main.locator("tr", { hasText: "till" }).first());
  await dialog.getByLabel("Connects to").waitFor();
  await press("Replace password", dialog);
  await see("Changed the password");
  const [download] = await Promise.all([
    page.waitForEvent("download"),
    dialog.getByText("till.properties").click(),
  ]);
  await submit();
  const login = [
    "--command-config",
    await download.path(),
    "--command-property",
    `client.id=${MARKUP}`,
  ];
  const producer = spawn(binary, ["produce", "sales-eu", ...login], {
    stdio: ["pipe", "ignore", "inherit"],
  });
  const exit = once(producer, "exit");
  try {
    producer.stdin.write("espresso\n");
    await visit("clients");
    await main
      .locator("tr", { hasText: MARKUP })
      .filter({ hasText: /till.*Produces/ })
      .waitFor();
    await check("clients");
    await checkOnPhone("clients");
  } finally {
    producer.stdin.end();
  }
  assert.deepEqual(await exit, [0, null]);
}

async function usersAndAcls() {
  await api("POST", "api/users", { name: MARKUP, password: "first" });
  await visit("security");
  await press("Change password", main.locator("tr", { hasText: MARKUP }));
  await submit({ Password: "second" });
  await press("Add ACLs");
  await dialog.getByLabel("Read").check();
  await check("new-acl");
  await fill({ Principal: `User:${MARKUP}`, Name: "orders*" });
  await press("Add", dialog);
  await see("would match nothing");
  await submit({ Name: "orders" });
  await see(`User:${MARKUP}`);
  await check("security");
  await visit("security?user=til");
  await see("Only those of");
  assert.equal(await main.getByText("User:till").count(), 0);
  const onGroup = { resource_type: "Group", pattern_type: "Literal", resource_name: NAME };
  const grant = { principal: `User:${MARKUP}`, host: "*", permission: "Allow", operation: "Read" };
  await api("POST", "api/acls", { acls: [{ ...grant, ...onGroup }] });
  await Promise.all([page.waitForEvent("load"), press("Log out admin", page.locator("aside"))]);
  await logIn(MARKUP, "second");
  await see("No access");
  await visit("");
  await see("orders", NAME);
  await check("restricted");
  assert.equal(await main.getByText("payments").count(), 0);
  await Promise.all([page.waitForResponse(/api\/rights\?topic/), follow("orders")]);
  await see("records ·");
  assert.equal(await main.getByRole("button", { name: /Produce|Delete|Import/ }).count(), 0);
  await Promise.all([
    page.waitForResponse(/api\/rights\?group=.*\.redrive$/),
    visit(`groups/${encodeURIComponent(NAME)}`),
  ]);
  await see("Reset offsets");
  assert.equal(await main.getByRole("button", { name: "Redrive" }).count(), 0);
  await visit("clients");
  await see("No access");
  await page.context().clearCookies();
  await visit("topics");
  await see("Your session has ended");
}

await run(
  login,
  topics,
  records,
  search,
  columns,
  transfer,
  groups,
  schemas,
  connectors,
  transactions,
  brokersAndActors,
  keyboardAndTheme,
  deletion,
  newUserAsClient,
  usersAndAcls,
);
