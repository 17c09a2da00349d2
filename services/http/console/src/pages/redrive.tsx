// The dialog that queues the dead letters of a group again.
import { Repeat } from "lucide-preact";
import { request, useResource } from "../lib/api";
import { count, counted, sentence } from "../lib/format";
import { PageRights } from "../lib/rights";
import { query, url } from "../lib/router";
import type { Group, Redriven, RedriveRequest, Rights } from "../lib/types";
import { Action, PreviewDialog } from "../ui/dialog";
import { Check, Field, type Values } from "../ui/fields";
import { Notice } from "../ui/layout";

interface Plan {
  body: RedriveRequest;
  preview: Redriven;
}

function total(done: Redriven): number {
  return Object.values(done.topics).reduce((sum, records) => sum + records, 0);
}

function show({ preview }: Plan) {
  return (
    <Notice tone="info">
      {Object.entries(preview.topics).map(([topic, records]) => (
        <p key={topic}>
          {preview.interrupted && "At least "}
          {counted(records, "record")} to <strong>{topic}</strong>. Every group of that topic
          receives them.
        </p>
      ))}
      {preview.missing > 0 && (
        <p>{count(preview.missing)} skipped: the source is deleted or not allowed.</p>
      )}
      {preview.foreign > 0 && <p>{count(preview.foreign)} skipped: not of this group.</p>}
    </Notice>
  );
}

function RedriveDialog({ group }: { group: Group }) {
  const send = (body: RedriveRequest) =>
    request<Redriven>("POST", url`api/groups/${group.id}/redrive`, body);
  const plan = async (values: Values) => {
    const body: RedriveRequest = {
      from: values("from"),
      to: values("to") || null,
      sources: values("sources")
        .split(/[\s,]+/)
        .filter(Boolean),
      max_records: values("limit") ? Number(values("limit")) : null,
      skip_missing: Boolean(values("skip")),
    };
    const preview = await send({ ...body, dry_run: true });
    if (total(preview) + preview.missing + preview.foreign === 0)
      throw new Error("no dead letter is left to redrive");
    return { body, preview };
  };
  const apply = async ({ body, preview }: Plan) => {
    const done = await send({ ...body, ranges: preview.ranges });
    const notes = [...(done.interrupted ? ["redrive again for the rest"] : []), ...done.warnings];
    return [`Redrove ${counted(total(done), "record")}`, ...notes.map(sentence)].join(". ");
  };
  return (
    <PreviewDialog
      title={`Redrive the dead letters of ${group.id}`}
      submit="Redrive"
      plan={plan}
      show={show}
      apply={apply}
    >
      <div class="fields">
        <Field
          label="Dead-letter topic"
          name="from"
          initial={group.queue?.dead_letter_topic ?? ""}
          required
        />
        <Field label="Target topic" name="to" placeholder="Each record's source" />
      </div>
      <div class="fields">
        <Field label="Allowed sources" name="sources" placeholder="The group's only topic" />
        <Field label="At most" name="limit" type="number" placeholder="All records" />
      </div>
      <Check label="Skip dead letters whose source is deleted or not allowed" name="skip" />
    </PreviewDialog>
  );
}

/** A redrive reads the dead letters, and commits its position to a group of its own. */
export function Redrive({ group }: { group: Group }) {
  const topic = group.queue?.dead_letter_topic ?? "";
  const rights = useResource<Rights>(
    `api/rights${query({ topic, group: `${group.id}.redrive` })}`,
    30_000,
  );
  if (topic && rights.data && !rights.data.topic.includes("Read")) return null;
  return (
    <PageRights.Provider value={rights}>
      <Action label="Redrive" needs={["group", "Read"]} icon={Repeat}>
        <RedriveDialog group={group} />
      </Action>
    </PageRights.Provider>
  );
}

/** The group whose redrives this one records, if it is such a group. */
export function redrivenGroup(group: { id: string; member_count: number }): string | undefined {
  return group.member_count === 0 ? /^(.+)\.redrive$/.exec(group.id)?.[1] : undefined;
}
