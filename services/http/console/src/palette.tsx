// Jumps to a page, topic, group or subject by name.
import { useState } from "preact/hooks";
import { useResource } from "./lib/api";
import { navigate, url } from "./lib/router";
import type { GroupSummary, TopicSummary } from "./lib/types";
import { SECTIONS } from "./sections";
import { dialog, Modal } from "./ui/dialog";
import { Empty } from "./ui/layout";

const MAX_SHOWN = 10;

export function Palette() {
  const [{ typed, chosen }, setState] = useState({ typed: "", chosen: 0 });
  const named = (kind: string, names: string[] = []) =>
    names.map((label) => ({ kind, label, href: url`#/${kind}s/${label}` }));
  const all = [
    ...SECTIONS.map(({ label, path }) => ({ kind: "page", label, href: `#/${path}` })),
    ...named(
      "topic",
      useResource<TopicSummary[]>("api/topics", 0).data?.map((it) => it.name),
    ),
    ...named(
      "group",
      useResource<GroupSummary[]>("api/groups", 0).data?.map((it) => it.id),
    ),
    ...named("schema", useResource<string[]>("subjects", 0).data),
  ];
  const found = all
    .filter((it) => it.label.toLowerCase().includes(typed.toLowerCase()))
    .slice(0, MAX_SHOWN);
  const move = (step: number) =>
    setState({ typed, chosen: (chosen + step + found.length) % found.length || 0 });
  const onKeyDown = (event: KeyboardEvent) => {
    if (event.key === "ArrowDown") move(1);
    else if (event.key === "ArrowUp") move(-1);
    else if (event.key === "Enter" && found[chosen]) {
      navigate(found[chosen].href);
      dialog.set(null);
    } else return;
    event.preventDefault();
  };
  return (
    <Modal title="Go to">
      <div class="palette">
        <input
          aria-label="Name"
          placeholder="Page, topic, group or subject"
          onKeyDown={onKeyDown}
          onInput={(event) => setState({ typed: event.currentTarget.value, chosen: 0 })}
        />
        {found.map(({ kind, label, href }, index) => (
          <a
            key={href}
            class="item"
            href={href}
            aria-current={index === chosen && "page"}
            onClick={() => dialog.set(null)}
          >
            {label}
            <small class="actions">{kind}</small>
          </a>
        ))}
        {found.length === 0 && <Empty title="Nothing has such a name" />}
      </div>
    </Modal>
  );
}
