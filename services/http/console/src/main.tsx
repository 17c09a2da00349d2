// The console's entry point: the login, the frame and the routes.
import { LogOut, Menu, Moon, Search, Sun } from "lucide-preact";
import { render } from "preact";
import { useEffect, useErrorBoundary, useLayoutEffect, useState } from "preact/hooks";
import { asError, request, session, useResource } from "./lib/api";
import { PageRights } from "./lib/rights";
import { query, route } from "./lib/router";
import { completeSignOn, reportLoginError } from "./lib/sign-on";
import { persistent, useStore } from "./lib/store";
import type { Assessment, Rights, Session } from "./lib/types";
import { Login } from "./pages/login";
import { Palette } from "./palette";
import { SECTIONS, type ViewProps } from "./sections";
import { dialog, Overlays } from "./ui/dialog";
import { Banner } from "./ui/health";
import { Badge, Empty, Loaded, Notice } from "./ui/layout";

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
  // A narrow window shows the menu only on request.
  const [isOpen, setOpen] = useState(false);
  const logOut = () => request("DELETE", "api/session").finally(() => location.reload());
  return (
    <aside class={isOpen ? "sidebar open" : "sidebar"}>
      <div class="brand">
        <img src="assets/icon.svg" alt="" />
        Ottla{user.read_only && <Badge tone="warn">Read-only</Badge>}
        <button
          type="button"
          class="button menu"
          aria-expanded={isOpen}
          onClick={() => setOpen(!isOpen)}
        >
          <Menu />
          Menu
        </button>
      </div>
      <button type="button" class="item jump" onClick={() => dialog.set(<Palette />)}>
        <Search />
        Go to…<kbd>Ctrl K</kbd>
      </button>
      <nav aria-label="Pages">
        {SECTIONS.map(({ path, label, icon: Icon }) => (
          <a
            key={path}
            class="item"
            href={`#/${path}`}
            aria-current={path === current && "page"}
            onClick={() => setOpen(false)}
          >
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
  const nameIn = (wanted: string) => (section === wanted && props.path[0]) || "";
  const rights = useResource<Rights>(
    `api/rights${query({ topic: nameIn("topics"), group: nameIn("groups") })}`,
    30_000,
  );
  const View = SECTIONS.find((it) => it.path === section)?.view;
  if (failure) return <Notice tone="bad">This page has failed: {asError(failure).message}</Notice>;
  return View ? (
    <PageRights.Provider value={rights}>
      <View {...props} />
    </PageRights.Provider>
  ) : (
    <Empty title="There is no such page" />
  );
}

function Frame({ user }: { user: Session }) {
  const [section, ...path] = useStore(route).path;
  const cluster = useResource<Assessment>("api/cluster");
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
        {cluster.data && !cluster.error && <Banner cluster={cluster.data} />}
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

void completeSignOn()
  .catch(reportLoginError)
  .then(() => render(<App />, document.body));
