// Generates the types of the HTTP API into the file given as the argument, by default
// src/lib/types.ts. A test of the server keeps schemas.json equal to its OpenAPI schemas.
import { readFileSync, writeFileSync } from "node:fs";
import { compile } from "json-schema-to-typescript";

const schemas = readFileSync("schemas.json", "utf8").replaceAll(
  "#/components/schemas/",
  "#/$defs/",
);
// The generator would make a numbered copy of a type for each reference with a description.
const $defs = JSON.parse(schemas, (_, value) => (value?.$ref ? { $ref: value.$ref } : value));
const properties = Object.fromEntries(
  Object.keys($defs).map((name) => [name, { $ref: `#/$defs/${name}` }]),
);
const types = await compile({ type: "object", properties, $defs }, "Schemas", {
  additionalProperties: false,
  bannerComment: "// Generated from the OpenAPI document by `node types.js`. Do not edit.",
});
writeFileSync(process.argv[2] ?? "src/lib/types.ts", types);
