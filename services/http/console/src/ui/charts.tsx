// Rates and lag over time.
import { ChartLine } from "lucide-preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import type { Resource } from "../lib/api";
import { compact, counted, time } from "../lib/format";
import type { Timeline } from "../lib/types";
import { Card, Empty, Loaded, Notice } from "./layout";

const HEIGHT = 180;
/** The colours suit both themes, since a canvas does not follow the style sheet. */
const COLOURS = { produced: "#14b8a6", consumed: "#818cf8", lag: "#f59e0b" };
type Line = keyof typeof COLOURS;

function options(lines: Line[], onCursor: (index?: number) => void): uPlot.Options {
  const axis = { stroke: "#7d8796", font: "11px Inter, sans-serif", ticks: { show: false } };
  const clock = (at: number, step: number) => time(at).slice(11, step < 60_000 ? 19 : 16);
  return {
    width: 0,
    height: HEIGHT,
    ms: 1,
    padding: [14, 28, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false } },
    scales: { y: { range: (_plot, _min, max) => [0, Math.max(4, max * 1.15)] } },
    axes: [
      {
        ...axis,
        size: 32,
        space: 70,
        incrs: [1, 5, 10, 30, 60, 120, 300, 600, 1800].map((seconds) => seconds * 1000),
        grid: { show: false },
        values: (_plot, ticks, _axis, _space, step) => ticks.map((at) => clock(at, step)),
      },
      {
        ...axis,
        grid: { stroke: "#7d879622", width: 1 },
        values: (_plot, ticks) => ticks.map(compact),
      },
    ],
    series: [
      {},
      ...lines.map((line) => ({
        stroke: COLOURS[line],
        fill: `${COLOURS[line]}18`,
        width: 2,
        points: { show: false },
      })),
    ],
    hooks: { setCursor: [(plot) => onCursor(plot.cursor.idx ?? undefined)] },
  };
}

function Chart({ title, lines, data }: { title: string; lines: Line[]; data: Timeline }) {
  const element = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>(null);
  const [cursor, setCursor] = useState<number>();
  const hasLine = data.time_ms.length > 1;
  useLayoutEffect(() => {
    const box = element.current;
    if (!box) return;
    const created = new uPlot(options(lines, setCursor), [[], ...lines.map(() => [])], box);
    const observer = new ResizeObserver(() =>
      created.setSize({ width: box.clientWidth, height: HEIGHT }),
    );
    observer.observe(box);
    plot.current = created;
    return () => {
      observer.disconnect();
      created.destroy();
      plot.current = null;
    };
  }, [hasLine]);
  useLayoutEffect(
    () => plot.current?.setData([data.time_ms, ...lines.map((line) => data[line])]),
    [data],
  );
  const figure = (line: Line) => {
    const value = data[line].at(cursor ?? -1);
    const omitted = line === "lag" && value != null && data.uncommitted.at(cursor ?? -1);
    if (!omitted) return compact(value);
    const why = `Without ${counted(omitted, "partition")} in which no offset is committed`;
    return <abbr title={why}>{compact(value)}+</abbr>;
  };
  const legend = (
    <>
      {cursor !== undefined && (
        <span class="legend">{time(data.time_ms[cursor]).slice(11, 19)}</span>
      )}
      {lines.map((line) => (
        <span key={line} class="legend">
          <i class="dot" style={{ color: COLOURS[line] }} />
          {line} <b>{figure(line)}</b>
        </span>
      ))}
    </>
  );
  return (
    <Card title={title} actions={legend}>
      {hasLine ? (
        <div ref={element} class="chart" role="img" aria-label={`${title} over time`} />
      ) : (
        <Empty icon={ChartLine} title="Recording has just begun">
          The first points appear within seconds. This node keeps an hour.
        </Empty>
      )}
    </Card>
  );
}

export function Charts({ from, ofGroup }: { from: Resource<Timeline>; ofGroup?: boolean }) {
  return (
    <Loaded from={from}>
      {(data) => (
        <>
          {data.truncated && (
            <Notice tone="info">
              The charts omit some topics and groups, because too many are active.
            </Notice>
          )}
          <div class="columns">
            <Chart
              title="Records per second"
              lines={ofGroup ? ["consumed"] : ["produced", "consumed"]}
              data={data}
            />
            <Chart title="Consumer lag" lines={["lag"]} data={data} />
          </div>
        </>
      )}
    </Loaded>
  );
}
