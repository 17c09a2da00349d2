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
const provider = await startProvider(`${base}/`, secret);
otherSites.push(provider.issuer);
console.log(`issuer ${provider.issuer}`);
const nodes = (await text(process.stdin)).split(" ");

function logOut() {
  return press("Log out alice@example.com", page.locator("aside"));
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
  await press(BUTTON);
  await page.locator("[name=login]").fill("alice");
  await page.locator("[name=password]").fill("any");
  await press("Sign-in", page.locator("body"));
  await press("Continue", page.locator("body"));
  await main.getByRole("link", { name: "orders" }).waitFor();
  assert.equal(page.url(), `${base}/#/topics`);
  assert.doesNotMatch(await main.innerText(), /payroll/);
  await assert.rejects(api("DELETE", "api/topics/payroll"), /User:alice@example.com lacks/);
  await api("DELETE", "api/topics/orders");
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
    await press(BUTTON);
    await see(message);
  }
  provider.changedClaims = {};
  await page.goto(`${base}/?code=any&state=other`);
  await see("the state is not");
  assert.equal((await api("GET", "api/session")).principal, null);
}

async function usePasswordWhileProviderIsDown() {
  await press(BUTTON);
  await see("Log out alice");
  provider.server.close().closeAllConnections();
  for (const _ of nodes) await api("GET", "api/topics");
  await logOut();
  await fill({ User: "admin", Password: password }, main);
  await press("Log in");
  await see("Log out admin");
}

await run(cancelAtProvider, seeOwnTopics, refuseWrongTokens, usePasswordWhileProviderIsDown);
