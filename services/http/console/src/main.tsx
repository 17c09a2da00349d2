// The console's entry point: the login, the frame and the routes.
import { LogOut, Moon, Search, Sun } from "lucide-preact";
import { render } from "preact";
import { useEffect, useErrorBoundary, useLayoutEffect } from "preact/hooks";
import { asError, request, session, useResource } from "./lib/api";
import { sentence } from "./lib/format";
import { route } from "./lib/router";
import { persistent, useStore } from "./lib/store";
import type { Assessment, Session } from "./lib/types";
import { Login } from "./pages/login";
import { Palette } from "./palette";
import { SECTIONS, type ViewProps } from "./sections";
import { dialog, Overlays } from "./ui/dialog";
import { Badge, Empty, Loaded, Notice, Prose } from "./ui/layout";

/** Empty to follow the system. */
const theme = persistent("theme", "");

function toggleTheme(): void {
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const next = (theme.value || system) === "dark" ? "light" : "dark";
  theme.set(next === system ? "" : next);
}

function onKey(event: KeyboardEvent): void {
  const isTyping = (event.target as Element).matches("input, textarea, select");
  if (dialog.value) return;
  if (event.key === "k" && (event.ctrlKey || event.metaKey)) dialog.set(<Palette />);
  else if (event.key === "/" && !isTyping)
    document.querySelector<HTMLElement>("input[type=search]")?.focus();
  else return;
  event.preventDefault();
}

function Sidebar({ user, current }: { user: Session; current?: string }) {
  const logOut = () => request("DELETE", "api/session").finally(() => location.reload());
  return (
    <aside class="sidebar">
      <div class="brand">
        <img src="assets/icon.svg" alt="" />
        Ottla{user.read_only && <Badge tone="warn">Read-only</Badge>}
      </div>
      <button type="button" class="item jump" onClick={() => dialog.set(<Palette />)}>
        <Search />
        Go to…<kbd>Ctrl K</kbd>
      </button>
      <nav aria-label="Pages">
        {SECTIONS.map(({ path, label, icon: Icon }) => (
          <a key={path} class="item" href={`#/${path}`} aria-current={path === current && "page"}>
            <Icon />
            {label}
          </a>
        ))}
      </nav>
      <footer>
        <button type="button" class="item" onClick={toggleTheme}>
          {theme.value === "dark" ? <Sun /> : <Moon />}Switch theme
        </button>
        {user.login_required && (
          <button type="button" class="item" onClick={logOut}>
            <LogOut />
            Log out {user.principal?.replace(/^User:/, "")}
          </button>
        )}
        <small>
          <a href="api/openapi.json">API</a> · <a href="assets/licenses.txt">Licences</a>
        </small>
      </footer>
    </aside>
  );
}

function Content({ section, ...props }: ViewProps & { section?: string }) {
  const [failure] = useErrorBoundary((error) => reportError(error));
  const View = SECTIONS.find((it) => it.path === section)?.view;
  if (failure) return <Notice tone="bad">This page has failed: {asError(failure).message}</Notice>;
  return View ? <View {...props} /> : <Empty title="There is no such page" />;
}

function Frame({ user }: { user: Session }) {
  const [section, ...path] = useStore(route).path;
  const cluster = useResource<Assessment>("api/cluster");
  const { status, problems = [] } = cluster.data ?? {};
  const subject = `${section}/${path[0]}`;
  useLayoutEffect(() => {
    addEventListener("keydown", onKey);
    return () => {
      removeEventListener("keydown", onKey);
      dialog.set(null);
    };
  }, []);
  useLayoutEffect(() => {
    document.querySelector("main")?.focus();
    scrollTo(0, 0);
  }, [subject]);
  return (
    <div class="frame">
      <Sidebar user={user} current={section} />
      <main tabIndex={-1}>
        {problems.length > 0 && !cluster.error && (
          <Notice tone={status === "degraded" ? "warn" : "bad"}>
            <strong>The cluster is {status}.</strong> Figures from nodes that are down are missing
            or out of date.
            <ul>
              {problems.map((it) => (
                <li key={it}>
                  <Prose text={sentence(it)} />
                </li>
              ))}
            </ul>
          </Notice>
        )}
        <Content key={subject} section={section} path={path} cluster={cluster} />
      </main>
      <Overlays />
    </div>
  );
}

function App() {
  const [user, scheme] = [useStore(session), useStore(theme)];
  const first = useResource<Session>(user ? undefined : "api/session");
  useEffect(() => first.data && session.set(first.data), [first.data]);
  useLayoutEffect(() => {
    document.documentElement.style.colorScheme = scheme;
  }, [scheme]);
  if (!user)
    return (
      <main class="login">
        <Loaded from={first}>{() => null}</Loaded>
      </main>
    );
  return user.login_required && !user.principal ? (
    <Login methods={user.methods} />
  ) : (
    <Frame user={user} />
  );
}

render(<App />, document.body);
