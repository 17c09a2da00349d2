// The dialog that copies records, or returns dead letters.
import { useState } from "preact/hooks";
import { asError, request } from "../../lib/api";
import { count, counted } from "../../lib/format";
import { type Params, query, url } from "../../lib/router";
import type { Record as KafkaRecord, Resent } from "../../lib/types";
import { PreviewDialog } from "../../ui/dialog";
import { Field, ignoring, type Values } from "../../ui/fields";
import { Notice } from "../../ui/layout";
import { sameRecords } from "./search";

const WHY_SKIPPED =
  "Resend returns only the dead letters of consumers and connectors, and none to internal topics. " +
  "For those of a queue, use Redrive on its group's page.";

type Plan = Resent & { body: object };

interface ResendProps {
  topic: string;
  params: Params;
  /** Empty for all records that match. */
  chosen: KafkaRecord[];
  example?: KafkaRecord;
}

export function ResendDialog({ topic, params, chosen, example }: ResendProps) {
  const isDeadLetter = example?.headers.some((it) => /(errors?|original)[.-]topic$/.test(it.name));
  const [target, setTarget] = useState(isDeadLetter ? "origin" : "topic");
  const send = (body: object, values: Values, cursor = "") =>
    request<Resent>(
      "POST",
      url`api/topics/${topic}/resend` +
        query({ ...sameRecords(params), ...ignoring(values), cursor }),
      body,
    );
  const plan = async (values: Values) => {
    const records = chosen.length
      ? chosen.map(({ partition, offset }) => ({ partition, offset }))
      : undefined;
    const body =
      target === "origin" ? { records, dead_letters: true } : { records, to: values("to").trim() };
    const preview = await send({ ...body, dry_run: true }, values);
    if (!preview.written && !preview.cursor)
      throw new Error(
        preview.skipped ? `no record can be resent. ${WHY_SKIPPED}` : "no record matches",
      );
    return { body, ...preview };
  };
  const apply = async ({ body, snapshot }: Plan, values: Values, form: HTMLFormElement) => {
    // The preview's snapshot leaves out the records that have arrived since.
    let [written, cursor] = [0, snapshot ?? ""];
    do {
      const step = await send(body, values, cursor).catch((thrown) => {
        throw new Error(
          asError(thrown).message + (written ? ` (after ${counted(written, "record")})` : ""),
        );
      });
      [written, cursor] = [written + step.written, step.cursor ?? ""];
    } while (cursor && form.isConnected);
    return `${cursor ? "Stopped after" : "Resent"} ${counted(written, "record")}`;
  };
  const show = ({ topics, skipped, cursor }: Resent) => (
    <Notice tone="info">
      {Object.entries(topics).map(([name, total]) => (
        <p key={name}>
          {cursor && "At least "}
          {counted(total, "record")} to <strong>{name}</strong>
        </p>
      ))}
      {skipped > 0 && (
        <p>
          {count(skipped)} cannot be resent and will be skipped. {WHY_SKIPPED}
        </p>
      )}
      {sameRecords(params).order === "newest" && <p>They are sent newest first, as listed.</p>}
      <p>The originals stay, so resending twice makes two copies.</p>
    </Notice>
  );
  return (
    <PreviewDialog<Plan>
      title={`Resend ${chosen.length ? counted(chosen.length, "record") : "all records that match"}`}
      submit="Resend"
      plan={plan}
      show={show}
      apply={apply}
    >
      <div class="fields">
        <Field
          label="Destination"
          name="target"
          initial={target}
          onChange={setTarget}
          options={{ topic: "A topic", origin: "Each dead letter's original topic" }}
        />
        {target === "topic" && <Field label="Topic" name="to" initial={topic} required />}
      </div>
    </PreviewDialog>
  );
}
