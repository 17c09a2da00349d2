// Uses the console of a new cluster of three: node cluster.js URL1 URL3 PID3 OTTLA BOOTSTRAP SOURCE.
// Node 3 is read-only and forbids exports. The script kills it. SOURCE is a broker to mirror.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import {
  api,
  check,
  connect,
  dialog,
  fill,
  main,
  press,
  run,
  see,
  submit,
  visit,
} from "./browser.js";

const [first = "", third = "", pid, binary = "", bootstrap = "", source] = process.argv.slice(2);

/** @type {(words: string, address?: string) => void} */
function ottla(words, address = bootstrap) {
  execFileSync(binary, [...words.split(" "), "-b", address], { input: "", timeout: 120_000 });
}

async function emptyPages() {
  await connect(first);
  await see("3 of 3");
  const pages = {
    "": "Checked at",
    topics: "No topics yet",
    groups: "No consumer groups",
    schemas: "No schemas yet",
    connectors: "No connectors yet",
    mirrors: "No mirrors",
    transactions: "No transactional producers",
    brokers: "No partition is moving",
    security: "no authorizer",
  };
  for (const [path, text] of Object.entries(pages)) {
    await visit(path);
    await see(text);
    await check(`empty-${path}`);
  }
}

async function replicationFactor() {
  await api("POST", "api/topics", { name: "orders", partitions: 3, replication_factor: 1 });
  await api("POST", "api/topics/orders/records", { records: [{ value: "espresso" }] });
  await visit("topics/orders/partitions");
  await press("Reassign");
  await fill({ "Replication factor": "3" });
  await press("Preview", dialog);
  await see("To brokers");
  await check("reassign");
  await submit();
  await see(/^Replicas3$/, "Healthy");
  await visit("actors?broker=3&contains=orders");
  await see(
    "Supervisor of broker 3",
    "partition orders-0",
    "partition orders-1",
    "partition orders-2",
  );
}

async function queue() {
  for (const name of ["jobs", "dlq.jobs"])
    await api("POST", "api/topics", { name, partitions: 1, replication_factor: 3 });
  await api("POST", "api/topics/jobs/records", { records: Array(7).fill({ value: "print" }) });
  await visit("groups");
  await press("Create queue");
  await fill({ Topic: "jobs", Group: "workers" });
  await check("new-queue");
  await submit();
  await main.getByRole("link", { name: "Settings" }).click();
  await see("dlq.workers", "ottla.share.key.order.enable");
  await press("Edit", main.locator("tr", { hasText: "errors.deadletterqueue.topic.name" }));
  await submit({ Value: "dlq.jobs" });
  await check("queue-settings");
  ottla("console-share-consumer --topic jobs --group workers --reject --max-messages 2");
  await visit("groups");
  await see(/^Share$/, "Dead letters");
  await check("queues");
  await visit("groups/workers");
  await see(/^Depth5$/, /^Dead letters2$/, /^Oldest.*\d/, "Start offset");
  await check("queue");
  await press("Reset offsets");
  await press("Preview", dialog);
  await see("Reads 2 again");
  await submit();
  await see(/^Depth7$/);
  await press("Redrive");
  await press("Preview", dialog);
  await see("2 records to jobs");
  await check("redrive");
  await submit();
  await see(/^Depth9$/, /^Dead letters0$/);
  await visit("topics/dlq.jobs");
  await main.locator("[data-label=Error]", { hasText: "rejected" }).first().waitFor();
  await check("dead-letters");
  await visit("topics/dlq.workers/partitions");
  await see("dlq.workers", /^Replicas3$/);
}

async function mirror() {
  ottla("topics create invoices", source);
  ottla(`mirror create old --from ${source} --replication-factor 3`);
  await visit("mirrors");
  await main.getByRole("link", { name: "old", exact: true }).click();
  await see("invoices", "Mirroring", /^Lag0$/);
  ottla("mirror pause old");
  await see("ottla mirror resume old");
  await check("mirror");
}

async function clients() {
  await visit("clients");
  await main.locator("tr", { hasText: "ottla-http" }).getByText("1, 2, 3").first().waitFor();
  await check("cluster-clients");
}

async function readOnly() {
  await connect(third);
  await visit("topics/orders");
  await see("Read-only", "espresso");
  assert.equal(
    await main.getByRole("button", { name: /Produce|Delete|Resend|Import|Export/ }).count(),
    0,
  );
}

async function outage() {
  process.kill(Number(pid), "SIGKILL");
  await see("Stale data from", "does not respond", "espresso");
  await check("stale");
  await connect(first);
  await see("The cluster is degraded", "2 of 3", "a replacement with node.id=3");
  await check("degraded");
  await main.getByRole("status").getByRole("link", { name: /-\d+$/ }).first().click();
  await see("3 out of sync");
  await visit("actors?broker=3");
  await see("Broker 3 is unreachable");
  await visit("clients");
  await see("Its clients are not listed", "ottla-http");
}

await run(emptyPages, replicationFactor, queue, mirror, clients, readOnly, outage);
