// Lays out JSON by its tokens. Parsing it would round 64-bit numbers and reorder keys.

/** A string, which may be cut off or be a key; an empty container; a word; any other character. */
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"?:?|\{\}|\[\]|[\w.+-]+|\s+|./gsu;
const MAX_INDENT = 32;

export function tokens(json: string): string[] {
  return json.match(TOKEN) ?? [];
}

export function indent(json: string): string {
  let depth = 0;
  const line = (step: number) => {
    depth += step;
    return `\n${"  ".repeat(Math.max(0, Math.min(depth, MAX_INDENT)))}`;
  };
  const laidOut = tokens(json).map((token) => {
    if (token === "{" || token === "[") return token + line(1);
    if (token === "}" || token === "]") return line(-1) + token;
    if (token === ",") return token + line(0);
    return token.endsWith(":") ? `${token} ` : token.trim();
  });
  return laidOut.join("");
}
