// Logs in as one of the broker's users. The page's link is kept.
import { useState } from "preact/hooks";
import { asError, request, session } from "../lib/api";
import { sentence } from "../lib/format";
import type { Session } from "../lib/types";
import { Field } from "../ui/fields";
import { Notice } from "../ui/layout";

export function Login({ methods }: { methods: string[] }) {
  const typed = methods.filter((it) => it !== "certificate");
  const [method, setMethod] = useState(typed[0]);
  const [error, setError] = useState("");
  const logIn = (form: HTMLFormElement) =>
    request<Session>("POST", "api/session", Object.fromEntries(new FormData(form))).then(
      (user) => session.set(user),
      (thrown) => setError(asError(thrown).message),
    );
  return (
    <main class="login">
      <form
        class="card dialog-body"
        onSubmit={(event) => {
          event.preventDefault();
          void logIn(event.currentTarget);
        }}
      >
        <h1 class="brand">
          <img src="assets/icon.svg" alt="" />
          Log in to Ottla
        </h1>
        <p class="muted">
          {method
            ? "Use the same credentials as in a Kafka client."
            : "This server needs a client certificate. Install yours in the browser, and reload."}
        </p>
        {typed.length > 1 && <Field label="Method" name="" options={typed} onChange={setMethod} />}
        {method === "password" && (
          <>
            <Field label="User" name="username" autocomplete="username" required />
            <Field
              label="Password"
              name="password"
              type="password"
              autocomplete="current-password"
              required
            />
          </>
        )}
        {method === "token" && <Field label="Token" name="token" type="password" required />}
        {error && <Notice tone="bad">{sentence(error)}</Notice>}
        {method && (
          <button type="submit" class="button primary">
            Log in
          </button>
        )}
      </form>
    </main>
  );
}
