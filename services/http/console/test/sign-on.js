// Signs in through an OpenID provider: node sign-on.js CLIENT_SECRET ADMIN_PASSWORD.
// Prints the issuer, and then reads the URLs of the nodes that trust it.
import assert from "node:assert/strict";
import { createServer, request } from "node:http";
import { text } from "node:stream/consumers";
import {
  api,
  check,
  connect,
  fill,
  main,
  otherSites,
  page,
  press,
  run,
  see,
  visit,
} from "./browser.js";
import { listen, startProvider } from "./provider.js";

const [secret = "", password = ""] = process.argv.slice(2);
const BUTTON = "Continue with single sign-on";

// A load balancer that adds a prefix, and sends each request to another node.
let turn = 0;
const proxy = createServer((incoming, outgoing) => {
  const url = `${nodes[turn++ % nodes.length]}${incoming.url?.replace(/^\/kafka/, "")}`;
  const { method, headers } = incoming;
  const forwarded = request(url, { method, headers }, (response) =>
    response.pipe(outgoing.writeHead(response.statusCode ?? 502, response.headers)),
  );
  incoming.pipe(forwarded.on("error", () => outgoing.destroy()));
});
const base = `${await listen(proxy)}/kafka`;
const groups = Array.from(
  { length: 200 },
  (_, n) => `department-${n}-of-a-company-with-long-names`,
);
const provider = await startProvider(`${base}/`, secret, groups);
otherSites.push(provider.issuer);
console.log(`issuer ${provider.issuer}`);
const nodes = (await text(process.stdin)).split(" ");

function logOut() {
  return press("Log out alice@example.com", page.locator("aside"));
}

/** Fails if the provider does not ask, as it would after a logout that it has not heard of. */
async function signIn() {
  await press(BUTTON);
  await page.locator("[name=login]").fill("alice");
  await page.locator("[name=password]").fill("any");
  await press("Sign-in", page.locator("body"));
}

/** @param {string[]} expected */
async function seeExactly(...expected) {
  await visit("topics");
  await main.getByRole("link", { name: "sales", exact: true }).waitFor();
  const links = await main.locator("tbody a").allInnerTexts();
  assert.deepEqual(links.sort(), expected);
}

async function cancelAtProvider() {
  await connect(base, "/");
  await press(BUTTON);
  await page.getByRole("link", { name: "Cancel" }).click();
  await see("End-User aborted interaction");
  await check("sign-on");
}

async function seeOwnTopics() {
  await visit("topics");
  await signIn();
  await press("Continue", page.locator("body"));
  await main.getByRole("link", { name: "orders" }).waitFor();
  assert.equal(page.url(), `${base}/#/topics`);
  await seeExactly("orders", "sales", "support");
  await assert.rejects(api("DELETE", "api/topics/payroll"), /User:alice@example.com lacks/);
  await api("DELETE", "api/topics/orders");
}

async function readFromEveryLeader() {
  const { partitions } = await api("GET", "api/topics/support");
  assert.equal(new Set(partitions.map((/** @type {any} */ it) => it.leader)).size, nodes.length);
  await visit("topics/support");
  await see("support 0", "support 1", "support 2");
  for (const _ of nodes)
    await assert.rejects(api("GET", "api/topics/sales-secrets/records"), /lacks/);
  await logOut();
}

async function takeGroupsFromIdToken() {
  provider.changedClaims = { groups: groups.with(199, "another") };
  await signIn();
  await see("Log out alice");
  await seeExactly("sales");
  await logOut();
}

async function refuseWrongTokens() {
  const faults = {
    "issuer is not": { iss: "http://127.0.0.1/other" },
    "audience is not": { aud: "other" },
    "nonce belongs to another": { nonce: "other" },
    "token has expired": { exp: 1 },
  };
  for (const [message, claims] of Object.entries(faults)) {
    provider.changedClaims = claims;
    await signIn();
    await see(message);
  }
  provider.changedClaims = {};
  await page.goto(`${base}/?code=any&state=other`);
  await see("the state is not");
  assert.equal((await api("GET", "api/session")).principal, null);
}

async function usePasswordWhileProviderIsDown() {
  await signIn();
  await see("Log out alice");
  provider.server.close().closeAllConnections();
  for (const _ of nodes) await api("GET", "api/topics");
  await logOut();
  await fill({ User: "admin", Password: password }, main);
  await press("Log in");
  await see("Log out admin");
}

await run(
  cancelAtProvider,
  seeOwnTopics,
  readFromEveryLeader,
  takeGroupsFromIdToken,
  refuseWrongTokens,
  usePasswordWhileProviderIsDown,
);
