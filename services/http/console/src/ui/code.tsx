// Shows payloads and schemas. All of it becomes text nodes, never markup.
import { diffLines } from "diff";
import { Copy } from "lucide-preact";
import { useMemo } from "preact/hooks";
import { tokens } from "../lib/json";
import { toast } from "./dialog";
import { Notice } from "./layout";

/** Longer texts are not coloured, which takes an element per token. */
const MAX_COLOURED = 100_000;

function kind(token: string): string | undefined {
  if (token.startsWith('"')) return token.endsWith('":') ? "json-key" : "json-string";
  return /^[\w-]/.test(token) ? "json-literal" : undefined;
}

export function Json({ text }: { text: string }) {
  return useMemo(() => {
    if (text.length > MAX_COLOURED) return text;
    return tokens(text).map((it, index) =>
      kind(it) ? (
        <span key={index} class={kind(it)}>
          {it}
        </span>
      ) : (
        it
      ),
    );
  }, [text]);
}

/** Browsers offer the clipboard only over HTTPS and on localhost. */
export function CopyButton({ text }: { text: string }) {
  const copy = () => navigator.clipboard.writeText(text).then(() => toast.set("Copied"));
  return isSecureContext ? (
    <button type="button" class="button" onClick={copy}>
      <Copy />
      Copy
    </button>
  ) : null;
}

export function Diff({ from, to }: { from: string; to: string }) {
  const parts = useMemo(
    () => diffLines(`${from.trimEnd()}\n`, `${to.trimEnd()}\n`, { timeout: 2000 }),
    [from, to],
  );
  if (!parts) return <Notice tone="info">The versions differ too much to be compared.</Notice>;
  return (
    <pre class="diff">
      {parts.map(({ added, removed, value }, index) => {
        const [Tag, sign] = added
          ? (["ins", "+"] as const)
          : removed
            ? (["del", "−"] as const)
            : (["div", " "] as const);
        return <Tag key={index}>{value.slice(0, -1).replace(/^/gm, `${sign} `)}</Tag>;
      })}
    </pre>
  );
}
