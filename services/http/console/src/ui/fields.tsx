// Labelled form controls. The browser holds their values until the form is read.
import type { ComponentChildren as Children } from "preact";
import { useId } from "preact/hooks";
import type { Params } from "../lib/router";

export type Values = (name: string) => string;

export function valuesOf(form: HTMLFormElement): Values {
  const data = new FormData(form);
  return (name) => data.getAll(name).join(",");
}

/** The query parameter that overrides the obstacles which the user has ticked in a dialog. */
export function ignoring(values: Values): Params {
  return { ignore: values("ignore") };
}

interface FieldProps {
  label: string;
  name: string;
  initial?: string;
  hint?: Children;
  placeholder?: string;
  required?: boolean;
  type?: "text" | "number" | "password" | "datetime-local" | "file";
  autocomplete?: string;
  /** Makes it a text area. */
  rows?: number;
  /** Makes it a choice of values, or of labels by value. */
  options?: string[] | Record<string, string>;
  onChange?: (value: string) => void;
}

export function Field({
  label,
  initial,
  hint,
  type,
  rows,
  options,
  onChange,
  ...rest
}: FieldProps) {
  const id = useId();
  const common = {
    id,
    autocomplete: "off",
    spellcheck: false,
    "aria-describedby": hint ? `${id}-hint` : undefined,
    ...rest,
  };
  const choices = Array.isArray(options)
    ? options.map((it) => [it, it])
    : options && Object.entries(options);
  return (
    <div class="field">
      <label for={id}>{label}</label>
      {choices && (
        <select {...common} onChange={(event) => onChange?.(event.currentTarget.value)}>
          {choices.map(([value, text]) => (
            <option key={value} value={value} selected={value === initial}>
              {text}
            </option>
          ))}
        </select>
      )}
      {rows && <textarea {...common} rows={rows} defaultValue={initial} />}
      {!choices && !rows && (
        <input
          {...common}
          type={type as "text"}
          step={1}
          min={type === "number" ? 0 : undefined}
          defaultValue={initial}
        />
      )}
      {hint && <small id={`${id}-hint`}>{hint}</small>}
    </div>
  );
}

export function Check(props: { label: string; name: string; value?: string; initial?: boolean }) {
  return (
    <label class="check">
      <input
        type="checkbox"
        name={props.name}
        value={props.value ?? "true"}
        defaultChecked={props.initial}
      />
      {props.label}
    </label>
  );
}
