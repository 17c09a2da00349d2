// Lays out and takes apart JSON by its tokens. Parsing it would round 64-bit numbers and reorder keys.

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

/** The JSON of each field by its path, such as `address.city`. Arrays stay whole, and a field that is cut off is missing. */
export function fields(json: string): Map<string, string> {
  const found = new Map<string, string>();
  const path: string[] = [];
  let value = "";
  let arrays = 0;
  for (const token of tokens(json)) {
    if (!token.trim()) continue;
    if (token === "[") arrays += 1;
    if (token === "]") arrays -= 1;
    if (arrays > 0) value += token;
    else if (token === "{") {
      if (path.push("") > MAX_INDENT) break;
    } else if (token === "," || token === "}") {
      if (value) found.set(path.join("."), value);
      if (token === "}") path.pop();
      value = "";
    } else if (token.endsWith(":")) {
      path[path.length - 1] = unquoted(value + token.slice(0, -1));
      value = "";
    } else value += token;
  }
  return found;
}

/** The text of a JSON string. Other JSON stays as it is. */
export function unquoted(json: string): string {
  try {
    return json.startsWith('"') ? JSON.parse(json) : json;
  } catch {
    return json;
  }
}
