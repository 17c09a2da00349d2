import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";

/** Starts a broker, and resolves to its `bootstrap_servers`, its `http_url` and `stop()`. */
export async function startOttla(settings = {}) {
  const overrides = Object.entries(settings).map(([key, value]) => `--override=${key}=${value}`);
  const child = spawn("ottla", ["start", "--ephemeral", ...overrides], {
    stdio: ["ignore", "pipe", "inherit"],
  });
  await once(child, "spawn");
  const exited = once(child, "exit");
  const stop = async () => {
    child.kill();
    await exited;
  };
  for await (const line of createInterface({ input: child.stdout })) {
    return { ...JSON.parse(line), stop };
  }
  throw new Error("ottla did not start: see its message on stderr");
}
