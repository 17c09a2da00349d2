// The banner for a cluster with problems, and the links from a problem to its subject.
import { sentence } from "../lib/format";
import { url } from "../lib/router";
import type { Assessment } from "../lib/types";
import { Notice, Prose } from "./layout";

/** Links a node such as `Broker 1`, or a partition such as `orders-0`. */
function Subject({ name }: { name: string }) {
  const topic = /^(.+)-\d+$/.exec(name)?.[1];
  return <a href={topic ? url`#/topics/${topic}/partitions` : "#/brokers"}>{name}</a>;
}

export function Banner({ cluster }: { cluster: Assessment }) {
  const { status, problems, activeController } = cluster;
  if (problems.length === 0) return null;
  const isPartial = status === "unavailable" && activeController != null;
  return (
    <Notice tone={status === "degraded" ? "warn" : "bad"}>
      <strong>
        {isPartial ? "Some partitions are" : "The cluster is"} {status}.
      </strong>{" "}
      Figures from nodes that are down are missing or out of date.
      <ul>
        {problems.map((problem) => (
          <li key={problem}>
            {sentence(problem)
              .split(/(^(?:Broker|Node) \d+|(?<=: see )\S+$)/)
              .map((part, index) =>
                index % 2 ? <Subject key={index} name={part} /> : <Prose key={index} text={part} />,
              )}
          </li>
        ))}
      </ul>
    </Notice>
  );
}
