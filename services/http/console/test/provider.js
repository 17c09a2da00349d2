// An OpenID provider on loopback, whose login page takes any name and password.
import { generateKeyPairSync, sign } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import Provider from "oidc-provider";

/** Returns the URL of `server` on a free port. @param {import("node:http").Server} server */
export async function listen(server) {
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
  return `http://127.0.0.1:${port}`;
}

/**
 * Everybody is in `groups`, which only the user info lists.
 * @param {string} redirectUri @param {string} secret @param {string[]} groups
 */
export async function startProvider(redirectUri, secret, groups) {
  const server = createServer();
  /** `changedClaims` replace those of the next ID tokens. */
  const control = { issuer: await listen(server), server, changedClaims: {} };
  const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
  const provider = new Provider(control.issuer, {
    clients: [{ client_id: "ottla", client_secret: secret, redirect_uris: [redirectUri] }],
    jwks: { keys: [privateKey.export({ format: "jwk" })] },
    pkce: { required: () => true },
    claims: { email: ["email", "email_verified"], groups: ["groups"] },
    features: { claimsParameter: { enabled: true } },
    findAccount: (_, sub) => ({
      accountId: sub,
      claims: () => ({ sub, email: `${sub}@example.com`, email_verified: true, groups }),
    }),
  });
  provider.use(async (context, next) => {
    await next();
    // The login page would load a font from the internet.
    if (typeof context.body === "string") context.body = context.body.replace(/@import [^;]*;/, "");
    if (!context.body?.id_token) return;
    const [header, payload] = context.body.id_token.split(".");
    const claims = JSON.parse(Buffer.from(payload, "base64url").toString());
    const changed = Buffer.from(JSON.stringify({ ...claims, ...control.changedClaims }));
    const signed = `${header}.${changed.toString("base64url")}`;
    const signature = sign("sha256", Buffer.from(signed), privateKey).toString("base64url");
    context.body.id_token = `${signed}.${signature}`;
  });
  server.on("request", provider.callback());
  return control;
}
