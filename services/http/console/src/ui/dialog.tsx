// Dialogs and the buttons that open them. A dialog lives outside the page, so that a refresh cannot
// change what it is about.
import { CircleCheck, type LucideIcon } from "lucide-preact";
import type { ComponentChildren as Children } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { asError, refresh, session } from "../lib/api";
import { sentence } from "../lib/format";
import { type Right, useRight } from "../lib/rights";
import { Store, useStore } from "../lib/store";
import { Check, Field, type Values, valuesOf } from "./fields";
import { Notice, Prose } from "./layout";

const CONFLICT = 409;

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
  onEscape,
  children,
}: {
  title: string;
  /** Replaces closing, which would lose something. */
  onEscape?: () => void;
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
      // A browser lets a page prevent only the first `cancel` event, but every key press.
      onKeyDown={(event) => {
        if (event.key !== "Escape" || !onEscape) return;
        event.preventDefault();
        onEscape();
      }}
      onCancel={(event) => onEscape && event.preventDefault()}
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
  /** It changes nothing, so it can be cancelled while it runs. */
  safe?: boolean;
  /** A name that must be typed, before something is destroyed for good. */
  typed?: string;
  /** Returns the message for success, or nothing to keep the dialog open. */
  run: (values: Values, form: HTMLFormElement) => Promise<string | undefined>;
  /** Gets the name of the edited control. */
  onInput?: (values: Values, control: string | null) => void;
  children?: Children;
}

/** The server ends its message with the name that overrides an obstacle. */
const OBSTACLE = / \[([a-z-]+)\]$/;

export function FormDialog(props: FormProps) {
  const { title, submit, danger, safe, typed, run, onInput, children } = props;
  const [{ busy, error }, setState] = useState<{ busy?: boolean; error?: string }>({});
  const [obstacles, setObstacles] = useState<string[]>([]);
  const [isTyped, setTyped] = useState(false);
  const edit = (control: Element, form: HTMLFormElement) => {
    if (control.matches("textarea, input:not([type=checkbox])")) setTyped(true);
    // An override is for the request that was refused, not for another.
    if (!control.matches("[name=ignore], [name=typed]")) setObstacles([]);
    onInput?.(valuesOf(form), control.getAttribute("name"));
  };
  const keepOpen = () =>
    busy ||
    setState({ error: "Escape would discard what you have typed. To do so, choose Cancel." });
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
      const { message } = asError(thrown);
      const obstacle = OBSTACLE.exec(message)?.[1];
      if (obstacle) setObstacles([...new Set([...obstacles, obstacle])]);
      setState({ error: message });
    }
  };
  return (
    <Modal title={title} onEscape={busy || isTyped ? keepOpen : undefined}>
      <form
        onInput={(event) => edit(event.target as Element, event.currentTarget)}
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
          {obstacles.map((it) => (
            <Check key={it} label={`Do it anyway [${it}]`} name="ignore" value={it} />
          ))}
          <div class="actions">
            <button
              type="button"
              class="button"
              disabled={busy && !safe}
              onClick={() => dialog.set(null)}
            >
              Cancel
            </button>
            <button
              type="submit"
              class={`button ${danger ? "danger" : "primary"}`}
              aria-disabled={busy}
              // The second half of a double click must not confirm a preview that nobody has read.
              onClick={(event) => event.detail > 1 && event.preventDefault()}
            >
              {busy ? "Working…" : submit}
            </button>
          </div>
        </footer>
      </form>
    </Modal>
  );
}

interface PreviewProps<T> extends Omit<FormProps, "run" | "onInput"> {
  plan: (values: Values) => Promise<T>;
  show: (plan: T) => Children;
  apply: (plan: T, values: Values, form: HTMLFormElement) => Promise<string>;
}

/**
 * A change in two steps. Any edit discards the preview, also one that is still being computed. If
 * the server finds that the preview no longer holds, the dialog shows a new one.
 */
export function PreviewDialog<T>({ plan, show, apply, children, ...props }: PreviewProps<T>) {
  const [edits, setEdits] = useState(0);
  const [preview, setPreview] = useState<{ edits: number; plan: T }>();
  const valid = preview?.edits === edits ? preview : undefined;
  const run = async (values: Values, form: HTMLFormElement) => {
    const renew = async () => setPreview({ edits, plan: await plan(values) });
    if (!valid) return void (await renew());
    try {
      return await apply(valid.plan, values, form);
    } catch (thrown) {
      setPreview(undefined);
      if (asError(thrown).status === CONFLICT) await renew();
      throw thrown;
    }
  };
  return (
    <FormDialog
      title={props.title}
      submit={valid ? props.submit : "Preview"}
      danger={valid && props.danger}
      typed={valid && props.typed}
      run={run}
      onInput={(_, control) => control !== "typed" && setEdits(edits + 1)}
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
