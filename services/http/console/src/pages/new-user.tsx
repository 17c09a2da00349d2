// The dialogs that do what `ottla users add` and `ottla users password` do.
import { Download } from "lucide-preact";
import { useState } from "preact/hooks";
import { refresh, request, useResource } from "../lib/api";
import { names, sentence } from "../lib/format";
import { query, url } from "../lib/router";
import type { AddedUser, UserSetup } from "../lib/types";
import { CopyButton } from "../ui/code";
import { dialog, FormDialog, Modal } from "../ui/dialog";
import { Field, ignoring, type Values } from "../ui/fields";
import { Loaded, Notice, Prose } from "../ui/layout";

function purpose(file: string): string {
  if (file.endsWith(".crt")) return "for librdkafka, in the client's working directory";
  return file.endsWith(".conf") ? "for librdkafka" : "for Ottla and Java";
}

function Credentials({ title, user }: { title: string; user: AddedUser }) {
  return (
    // The password is shown only this once.
    <Modal title={title} onEscape={() => {}}>
      <form
        onSubmit={(event) => {
          event.preventDefault();
          dialog.set(null);
        }}
      >
        <h2>{title}</h2>
        <div class="dialog-body">
          <Notice tone="info">
            Save the password or the client files now. Later you can only replace them.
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
              {purpose(name)}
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

function ClientFields() {
  const listeners = useResource<string[]>("api/listeners", 0);
  return (
    <>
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
        placeholder="The broker's own, or a public one"
        hint="For TLS with another authority: the path of its PEM file on the client's machine."
      />
    </>
  );
}

function clientSetup(values: Values): UserSetup {
  return {
    listener: values("listener"),
    mechanism: values("mechanism"),
    ca_path: values("ca") || null,
  };
}

export function NewFilesDialog({ name }: { name: string }) {
  const [renewed, setRenewed] = useState<AddedUser>();
  const run = async (values: Values) => {
    setRenewed(await request<AddedUser>("PUT", url`api/users/${name}`, clientSetup(values)));
    refresh();
    return undefined;
  };
  if (renewed) return <Credentials title="Changed the password" user={renewed} />;
  return (
    <FormDialog title={`New client files for ${name}`} submit="Replace password" danger run={run}>
      <p>They have a new random password. Clients with the old one are disconnected.</p>
      <ClientFields />
    </FormDialog>
  );
}

export function NewUserDialog({ hasAcls }: { hasAcls: boolean }) {
  const [added, setAdded] = useState<AddedUser>();
  const run = async (values: Values) => {
    const setup: UserSetup = {
      rights: {
        produce: names(values("produce")),
        consume: names(values("consume")),
        groups: names(values("groups")),
        transactional_ids: names(values("transactions")),
      },
      ...clientSetup(values),
    };
    const path = url`api/users/${values("name").trim()}` + query(ignoring(values));
    setAdded(await request<AddedUser>("POST", path, setup));
    refresh();
    return undefined;
  };
  if (added) return <Credentials title="Created the user" user={added} />;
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
            <Field label="In the groups" name="groups" placeholder="The one with its name" />
          </div>
        </>
      )}
      <ClientFields />
    </FormDialog>
  );
}
