// Bundles the console into the directory given as the argument, by default dist/.
import { copyFileSync, readFileSync, writeFileSync } from "node:fs";
import { buildSync } from "esbuild";

const outdir = process.argv[2] ?? "dist";
const banner = "/*! Third-party notices: licenses.txt */";
buildSync({
  entryPoints: ["src/main.tsx", "src/styles/main.css"],
  entryNames: "[name]",
  assetNames: "font",
  loader: { ".woff2": "file" },
  bundle: true,
  minify: true,
  format: "esm",
  target: "es2022",
  legalComments: "none",
  lineLimit: 500,
  banner: { js: banner, css: banner },
  outdir,
});
for (const file of ["index.html", "icon.svg"]) copyFileSync(`src/${file}`, `${outdir}/${file}`);

/** @type {Record<string, {version: string, dev?: boolean}>} */
const packages = JSON.parse(readFileSync("package-lock.json", "utf8")).packages;
const notices = Object.entries(packages)
  .filter(([path, { dev }]) => path && !dev)
  .map(([path, { version }]) => {
    const text = readFileSync(`${path}/LICENSE`, "utf8").replaceAll("\r", "").trim();
    return `==== ${path.replace("node_modules/", "")} ${version} ====\n\n${text}\n`;
  });
writeFileSync(`${outdir}/licenses.txt`, notices.join("\n"));
