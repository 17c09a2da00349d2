// SCRAM users and ACLs.
import { Plus, ShieldCheck, ShieldOff, Users } from "lucide-preact";
import { useState } from "preact/hooks";
import { request, session, useResource } from "../lib/api";
import { counted } from "../lib/format";
import { ADMINISTER } from "../lib/rights";
import { query, url, useParams } from "../lib/router";
import type { AclEntry, AclList, DeletedUser, User } from "../lib/types";
import { Action, Change, FormDialog } from "../ui/dialog";
import { Check, Field, ignoring, type Values } from "../ui/fields";
import { Badge, Card, Empty, Loaded, Notice, Page, State } from "../ui/layout";
import { actions, type Column, link, Table, text } from "../ui/table";
import { NewFilesDialog, NewUserDialog } from "./new-user";

const OPERATIONS: Record<string, string> = {
  Topic: "Read Write Create Delete Alter Describe DescribeConfigs AlterConfigs All",
  Group: "Read Delete Describe DescribeConfigs AlterConfigs All",
  TransactionalId: "Write Describe All",
  Cluster: "Create Alter Describe DescribeConfigs AlterConfigs ClusterAction IdempotentWrite All",
};

function OpenWarning({ acls }: { acls: AclList }) {
  return acls.allow_if_no_acl === false ? null : (
    <Notice tone="warn">
      Under <code>allow.everyone.if.no.acl.found</code>, a resource's first ACL closes it to other
      users, and removing its last opens it to everyone.
    </Notice>
  );
}

function AclDialog({ existing }: { existing: AclList }) {
  const [kind, setKind] = useState("Topic");
  const run = async (values: Values) => {
    if (!values("operations")) throw new Error("choose at least one operation");
    const acls = values("operations")
      .split(",")
      .map(
        (operation): AclEntry => ({
          principal: values("principal"),
          host: values("host"),
          permission: values("permission"),
          operation,
          resource_type: kind,
          pattern_type: values("pattern") || "Literal",
          resource_name: kind === "Cluster" ? "kafka-cluster" : values("name"),
        }),
      );
    await request("POST", `api/acls${query(ignoring(values))}`, { acls });
    return `Added ${counted(acls.length, "ACL")}`;
  };
  return (
    <FormDialog title="Add ACLs" submit="Add" run={run}>
      <div class="fields">
        <Field label="Principal" name="principal" placeholder="User:billing" required />
        <Field label="Permission" name="permission" options={["Allow", "Deny"]} />
        <Field label="From host" name="host" initial="*" required />
      </div>
      <div class="fields">
        <Field label="Resource" name="kind" options={Object.keys(OPERATIONS)} onChange={setKind} />
        {kind !== "Cluster" && (
          <>
            <Field
              label="Match"
              name="pattern"
              options={{ Literal: "Exact name", Prefixed: "Prefix" }}
            />
            <Field label="Name" name="name" placeholder="* for all" required />
          </>
        )}
      </div>
      <fieldset>
        <legend>Operations</legend>
        {OPERATIONS[kind]?.split(" ").map((it) => (
          <Check key={it} label={it} name="operations" value={it} />
        ))}
      </fieldset>
      <OpenWarning acls={existing} />
    </FormDialog>
  );
}

function AclTable({ list }: { list: AclList }) {
  const { user } = useParams();
  if (!list.enabled)
    return (
      <Empty icon={ShieldOff} title="This cluster has no authorizer" command="ottla init --secure">
        Every client may do everything. One command sets up a broker with TLS, logins and ACLs.
      </Empty>
    );
  const columns: Column<AclEntry>[] = [
    text("Principal", (it) => it.principal),
    text(
      "Permission",
      (it) => it.permission,
      (it) => <State of={it.permission} />,
    ),
    text("Operation", (it) => it.operation),
    text("Resource", (it) => it.resource_type),
    text(
      "Name",
      (it) => it.resource_name,
      (it) => (
        <>
          <span class="mono">{it.resource_name}</span>{" "}
          {it.pattern_type === "Prefixed" && <Badge>prefix</Badge>}
        </>
      ),
    ),
    text("Host", (it) => it.host),
    actions((it) => (
      <Change
        label="Remove"
        needs={ADMINISTER}
        title="Remove this ACL?"
        danger
        run={(values) =>
          request("POST", `api/acls/delete${query(ignoring(values))}`, { acls: [it] })
        }
        done="Removed the ACL"
      >
        <p>
          {it.permission} {it.principal} {it.operation} on {it.resource_type}{" "}
          <code>{it.resource_name}</code>
        </p>
        <OpenWarning acls={list} />
      </Change>
    )),
  ];
  return (
    <Table
      name="ACLs"
      filter
      rows={list.acls.filter((it) => !user || it.principal === `User:${user}`)}
      tools={
        user && (
          <span>
            Only those of <strong>{user}</strong>. <a href="#/security">Show all</a>
          </span>
        )
      }
      columns={columns}
      empty={
        <Empty icon={ShieldCheck} title="No ACLs yet">
          A producer needs Write on its topic. A consumer needs Read on its topic and its group.
        </Empty>
      }
    />
  );
}

function Password() {
  return (
    <Field label="Password" name="password" type="password" autocomplete="new-password" required />
  );
}

function userActions({ name }: User) {
  const path = url`api/users/${name}`;
  const remove = async (values: Values) => {
    const kept = (await request<DeletedUser>("DELETE", path + query(ignoring(values)))).kept_acls
      .length;
    return kept ? `Deleted the user, and kept ${counted(kept, "ACL")}` : "Deleted the user";
  };
  return (
    <>
      <Change
        label="Change password"
        needs={ADMINISTER}
        title={`Change the password of ${name}`}
        run={(values) => request("PATCH", path, { password: values("password") })}
        done="Changed the password"
      >
        <p>Clients with the old password are disconnected, and can no longer log in.</p>
        <Password />
      </Change>
      {/* One's own session would end before the new password is saved. */}
      {session.value?.principal !== `User:${name}` && (
        <Action label="New client files" needs={ADMINISTER}>
          <NewFilesDialog name={name} />
        </Action>
      )}
      <Action label="Delete" needs={ADMINISTER}>
        <FormDialog title={`Delete ${name}?`} submit="Delete" danger run={remove}>
          <p>
            Its credentials and grants are deleted. Denials stay, and so do grants whose removal
            would open a resource to everyone.
          </p>
        </FormDialog>
      </Action>
    </>
  );
}

export function SecurityPage() {
  const users = useResource<User[]>("api/users", 15_000);
  const acls = useResource<AclList>("api/acls", 15_000);
  const rights = (principal: string) =>
    acls.data?.super_users?.includes(principal)
      ? "Super user"
      : counted(acls.data?.acls.filter((it) => it.principal === principal).length ?? 0, "ACL");
  const columns: Column<User>[] = [
    link(
      "User",
      (it) => it.name,
      (it) => url`#/security?user=${it.name}`,
    ),
    text("Mechanisms", (it) => it.mechanisms.join(", ")),
    text("Rights", (it) => (acls.data?.enabled ? rights(`User:${it.name}`) : null)),
    actions(userActions),
  ];
  const add = acls.data && (
    <Action label="Create user" needs={ADMINISTER} icon={Plus}>
      <NewUserDialog hasAcls={acls.data.enabled} />
    </Action>
  );
  const none = (
    <Empty icon={Users} title="No SCRAM users">
      Users from certificates, tokens or JAAS files are not stored in the cluster.
    </Empty>
  );
  return (
    <Page title="Users and ACLs">
      <Loaded from={users}>
        {(rows) => (
          <>
            <Card title="Users" actions={add}>
              <Table
                name="users"
                filter={rows.length > 10}
                rows={rows}
                columns={columns}
                empty={none}
              />
            </Card>
            <Card
              title="ACLs"
              actions={
                acls.data?.enabled && (
                  <Action label="Add ACLs" needs={ADMINISTER} icon={Plus}>
                    <AclDialog existing={acls.data} />
                  </Action>
                )
              }
            >
              <Loaded from={acls}>{(list) => <AclTable list={list} />}</Loaded>
            </Card>
          </>
        )}
      </Loaded>
    </Page>
  );
}
