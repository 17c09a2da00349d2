// The dialog that does what `ottla users add` does.
import { Download } from "lucide-preact";
import { useState } from "preact/hooks";
import { refresh, request, useResource } from "../lib/api";
import { names, sentence } from "../lib/format";
import { url } from "../lib/router";
import type { AddedUser, UserSetup } from "../lib/types";
import { CopyButton } from "../ui/code";
import { dialog, FormDialog, Modal } from "../ui/dialog";
import { Field, type Values } from "../ui/fields";
import { Loaded, Notice, Prose } from "../ui/layout";

function Credentials({ user }: { user: AddedUser }) {
  const title = "Created the user";
  return (
    <Modal title={title}>
      <form
        onSubmit={(event) => {
          event.preventDefault();
          dialog.set(null);
        }}
      >
        <h2>{title}</h2>
        <div class="dialog-body">
          <Notice tone="info">
            Save the password or a client file now. They are not shown again.
          </Notice>
          {user.warnings.map((it) => (
            <Notice key={it} tone="warn">
              <Prose text={sentence(it)} />
            </Notice>
          ))}
          <p>
            Rights: {user.super_user ? "all, as a super user" : user.rights.join(", ") || "no ACLs"}
          </p>
          <p>
            Password: <code>{user.password}</code> <CopyButton text={user.password} />
          </p>
          {Object.entries(user.files).map(([name, text]) => (
            <p key={name}>
              <a class="button" download={name} href={url`data:application/octet-stream,${text}`}>
                <Download />
                {name}
              </a>{" "}
              for {name.endsWith(".conf") ? "librdkafka" : "Ottla and Java"}
            </p>
          ))}
        </div>
        <footer class="card-foot">
          <button type="submit" class="button primary actions">
            Done
          </button>
        </footer>
      </form>
    </Modal>
  );
}

export function NewUserDialog({ hasAcls }: { hasAcls: boolean }) {
  const listeners = useResource<string[]>("api/listeners", 0);
  const [added, setAdded] = useState<AddedUser>();
  const run = async (values: Values) => {
    const setup: UserSetup = {
      rights: {
        produce: names(values("produce")),
        consume: names(values("consume")),
        groups: names(values("groups")),
        transactional_ids: names(values("transactions")),
      },
      listener: values("listener"),
      mechanism: values("mechanism"),
      ca_path: values("ca") || null,
    };
    setAdded(await request<AddedUser>("POST", url`api/users/${values("name")}`, setup));
    refresh();
    return undefined;
  };
  if (added) return <Credentials user={added} />;
  return (
    <FormDialog title="Create a user" submit="Create user" run={run}>
      <Field label="Name" name="name" hint="It gets a random password." required />
      {hasAcls && (
        <>
          <div class="fields">
            <Field
              label="Produces to"
              name="produce"
              placeholder="orders, eu-*"
              hint="A final * makes a name a prefix."
            />
            <Field label="Transactional ids" name="transactions" placeholder="None" />
          </div>
          <div class="fields">
            <Field label="Consumes from" name="consume" placeholder="None" />
            <Field label="In the groups" name="groups" initial="*" />
          </div>
        </>
      )}
      <div class="fields lead">
        <Loaded from={listeners}>
          {(all) => (
            <Field
              label="Connects to"
              name="listener"
              initial={all.find((it) => it.startsWith("SASL_"))}
              placeholder="SASL_SSL://host:port"
              required
            />
          )}
        </Loaded>
        <Field label="Mechanism" name="mechanism" options={["SCRAM-SHA-512", "SCRAM-SHA-256"]} />
      </div>
      <Field
        label="CA certificate"
        name="ca"
        placeholder="The system's authorities"
        hint={
          <Prose text="For TLS with your own authority, such as the `ca.crt` of `ottla init --secure`: its path on the client's machine." />
        }
      />
    </FormDialog>
  );
}
