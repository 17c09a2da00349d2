// Logs in as one of the broker's users, or by single sign-on. The page's link is kept.
import { useState } from "preact/hooks";
import { loginError, request, session } from "../lib/api";
import { sentence } from "../lib/format";
import { beginSignOn, reportLoginError } from "../lib/sign-on";
import { useStore } from "../lib/store";
import type { Session } from "../lib/types";
import { Field } from "../ui/fields";
import { Notice } from "../ui/layout";

export function Login({ methods }: { methods: string[] }) {
  const typed: string[] = methods.filter((it) => it === "password" || it === "token");
  const hasSignOn = methods.includes("oidc");
  const [method, setMethod] = useState(typed[0]);
  const error = useStore(loginError);
  const logIn = (form: HTMLFormElement) =>
    request<Session>("POST", "api/session", Object.fromEntries(new FormData(form))).then((user) => {
      loginError.set("");
      session.set(user);
    }, reportLoginError);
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
        {hasSignOn && (
          <button
            type="button"
            class="button primary"
            onClick={() => beginSignOn().catch(reportLoginError)}
          >
            Continue with single sign-on
          </button>
        )}
        {method && (
          <p class="muted">
            {hasSignOn ? "Or use" : "Use"} the same credentials as in a Kafka client.
          </p>
        )}
        {!method && !hasSignOn && (
          <p class="muted">
            This server needs a client certificate. Install yours in the browser, and reload.
          </p>
        )}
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
          <button type="submit" class={hasSignOn ? "button" : "button primary"}>
            Log in
          </button>
        )}
      </form>
    </main>
  );
}
