// Dialogs and the buttons that open them. A dialog lives outside the page, so that a refresh cannot
// change what it is about.
import { CircleCheck, type LucideIcon } from "lucide-preact";
import type { ComponentChildren as Children } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { asError, refresh, session } from "../lib/api";
import { sentence } from "../lib/format";
import { type Right, useRight } from "../lib/rights";
import { Store, useStore } from "../lib/store";
import { Field, type Values, valuesOf } from "./fields";
import { Notice, Prose } from "./layout";

export const dialog = new Store<Children>(null);
export const toast = new Store("");
addEventListener("hashchange", () => dialog.set(null));

export function Overlays() {
  const [shown, message] = [useStore(dialog), useStore(toast)];
  useEffect(() => {
    const timer = setTimeout(() => toast.set(""), 5000);
    return () => clearTimeout(timer);
  }, [message]);
  return (
    <>
      {shown}
      <output>
        {message && (
          <div class="toast">
            <CircleCheck />
            {message}
          </div>
        )}
      </output>
    </>
  );
}

export function Modal({
  title,
  busy,
  children,
}: {
  title: string;
  busy?: boolean;
  children: Children;
}) {
  const element = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const shown = element.current;
    shown?.showModal();
    // Closing it returns the focus to its opener.
    return () => shown?.close();
  }, []);
  return (
    <dialog
      ref={element}
      aria-label={title}
      onCancel={(event) => busy && event.preventDefault()}
      onClose={(event) => event.currentTarget.isConnected && dialog.set(null)}
    >
      {children}
    </dialog>
  );
}

export interface FormProps {
  title: string;
  submit: string;
  danger?: boolean;
  /** A name that must be typed, before something is destroyed for good. */
  typed?: string;
  /** Returns the message for success, or nothing to keep the dialog open. */
  run: (values: Values, form: HTMLFormElement) => Promise<string | undefined>;
  onInput?: () => void;
  children?: Children;
}

export function FormDialog({ title, submit, danger, typed, run, onInput, children }: FormProps) {
  const [{ busy, error }, setState] = useState<{ busy?: boolean; error?: string }>({});
  const send = async (form: HTMLFormElement) => {
    const values = valuesOf(form);
    if (typed !== undefined && values("typed") !== typed)
      return setState({ error: "the name does not match" });
    setState({ busy: true });
    try {
      const message = await run(values, form);
      setState({});
      if (message === undefined) return;
      if (form.isConnected) dialog.set(null);
      toast.set(message);
      refresh();
    } catch (thrown) {
      setState({ error: asError(thrown).message });
    }
  };
  return (
    <Modal title={title} busy={busy}>
      <form
        onInput={onInput}
        onSubmit={(event) => {
          event.preventDefault();
          if (!busy) void send(event.currentTarget);
        }}
      >
        <h2>{title}</h2>
        <div class="dialog-body">
          {children}
          {typed !== undefined && (
            <Field label="Type the name to confirm" name="typed" hint={typed} required />
          )}
        </div>
        {error && (
          <Notice tone="bad">
            <Prose text={sentence(error)} />
          </Notice>
        )}
        <footer class="card-foot">
          <div class="actions">
            <button type="button" class="button" disabled={busy} onClick={() => dialog.set(null)}>
              Cancel
            </button>
            <button
              type="submit"
              class={`button ${danger ? "danger" : "primary"}`}
              aria-disabled={busy}
            >
              {busy ? "Working…" : submit}
            </button>
          </div>
        </footer>
      </form>
    </Modal>
  );
}

interface PreviewProps<T> extends Pick<FormProps, "title" | "submit" | "danger" | "children"> {
  plan: (values: Values) => Promise<T>;
  show: (plan: T) => Children;
  apply: (plan: T, form: HTMLFormElement) => Promise<string>;
}

/** A change in two steps. Any edit discards the preview, also one that is still being computed. */
export function PreviewDialog<T>({ plan, show, apply, children, ...props }: PreviewProps<T>) {
  const [edits, setEdits] = useState(0);
  const [preview, setPreview] = useState<{ edits: number; plan: T }>();
  const valid = preview?.edits === edits ? preview : undefined;
  const run = async (values: Values, form: HTMLFormElement) => {
    if (valid) return apply(valid.plan, form).finally(() => setPreview(undefined));
    setPreview({ edits, plan: await plan(values) });
  };
  return (
    <FormDialog
      title={props.title}
      submit={valid ? props.submit : "Preview"}
      danger={valid && props.danger}
      run={run}
      onInput={() => setEdits(edits + 1)}
    >
      {children}
      {valid && show(valid.plan)}
    </FormDialog>
  );
}

interface ActionProps {
  label: string;
  icon?: LucideIcon;
  primary?: boolean;
  /** It changes nothing, and so stays in read-only mode. */
  safe?: boolean;
  /** A user without this right does not see it. */
  needs?: Right;
  children: Children;
}

/** A button that opens the dialog inside it. */
export function Action({ label, icon: Icon, primary, safe, needs, children }: ActionProps) {
  if (!useRight(needs) || (session.value?.read_only && !safe)) return null;
  return (
    <button
      type="button"
      class={primary ? "button primary" : "button"}
      onClick={() => dialog.set(children)}
    >
      {Icon && <Icon />}
      {label}
    </button>
  );
}

interface ChangeProps
  extends Omit<ActionProps, "safe">,
    Pick<FormProps, "title" | "danger" | "typed"> {
  submit?: string;
  run: (values: Values) => Promise<unknown>;
  done: string;
  /** Where to go afterwards. */
  next?: string;
}

/** A button with a dialog that makes one request. */
export function Change({ label, icon, primary, needs, run, done, next, ...form }: ChangeProps) {
  const send = async (values: Values) => {
    await run(values);
    if (next) location.hash = next;
    return done;
  };
  return (
    <Action label={label} icon={icon} primary={primary} needs={needs}>
      <FormDialog submit={label} {...form} run={send} />
    </Action>
  );
}
