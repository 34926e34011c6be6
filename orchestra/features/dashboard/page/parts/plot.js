/** One plot over time, with a line for each rollout, failover and change. Dragging over it zooms in. */

import { useEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { tags } from "../lib/dom.js";
import { timeOfDay } from "../lib/format.js";
import { theme } from "./frame.js";

const { div, figcaption, figure, i, span, strong } = tags;

const HEIGHT = 150;
// Samples that are further apart than this have a gap between them, in which nothing was measured.
const GAP_SECONDS = 700;

/**
 * @typedef {object} PlotProps
 * @property {string} title
 * @property {number[]} times
 * @property {{ name: string, values: number[] }[]} series a value of -1 was not measured
 * @property {(value: number) => string} format
 * @property {number} least the top of the scale while all values are small
 * @property {"bytes" | "count"} [sort]
 * @property {[number, number]} span
 * @property {Mark[]} marks
 * @property {Gap[]} gaps
 * @property {(since: number, until: number) => void} onZoom
 */

/**
 * Returns a colour of the style sheets as a canvas takes it.
 * @param {HTMLElement} element
 * @param {string} name
 */
function colourOf(element, name) {
  element.style.color = `var(--${name})`;
  return getComputedStyle(element).color;
}

/**
 * Returns the columns for uPlot, which breaks a line at null.
 * @param {PlotProps} props
 * @returns {uPlot.AlignedData}
 */
function columnsOf({ times, series, gaps }) {
  const follows = times.map((time, index) => {
    const previous = times[index - 1] ?? time;
    return time - previous > GAP_SECONDS || gaps.some(({ since }) => previous <= since && since < time);
  });
  return [
    times.flatMap((time, index) => (follows[index] ? [time - 1, time] : [time])),
    ...series.map(({ values }) =>
      values.flatMap((value, index) => [...(follows[index] ? [null] : []), value < 0 ? null : value]),
    ),
  ];
}

/**
 * @param {HTMLElement} element
 * @param {{ current: PlotProps }} latest
 * @param {(time: number | undefined) => void} onPoint
 * @returns {uPlot.Options}
 */
function optionsOf(element, latest, onPoint) {
  const { series, format, least, sort } = latest.current;
  const colour = (/** @type {string} */ name) => colourOf(element, name);
  const axis = {
    stroke: colour("faint"),
    font: `11px ${getComputedStyle(element).fontFamily}`,
    ticks: { show: false },
  };
  const markColours = {
    ROLLOUT: colour("accent"),
    FAILOVER: colour("bad"),
    CHANGE: colour("faint"),
    EVENT: "",
  };
  /** @param {uPlot} plot */
  const drawMarks = ({ ctx, bbox, valToPos }) => {
    ctx.save();
    ctx.lineWidth = devicePixelRatio;
    for (const { type, time } of latest.current.marks.filter((mark) => mark.type !== "EVENT")) {
      const x = Math.round(valToPos(time, "x", true)) + 0.5;
      ctx.strokeStyle = markColours[type];
      ctx.setLineDash(type === "CHANGE" ? [] : [4, 3]);
      ctx.beginPath();
      ctx.moveTo(x, bbox.top + (type === "CHANGE" ? 0.93 * bbox.height : 0));
      ctx.lineTo(x, bbox.top + bbox.height);
      ctx.stroke();
    }
    ctx.restore();
  };
  /** @param {uPlot} plot */
  const zoom = (plot) => {
    const { left, width } = plot.select;
    if (width > 4) latest.current.onZoom(plot.posToVal(left, "x"), plot.posToVal(left + width, "x"));
    plot.setSelect({ left: 0, top: 0, width: 0, height: 0 }, false);
  };
  const steps = {
    bytes: Array.from({ length: 56 }, (_, power) => 2 ** power),
    count: [1, 2, 5, 10, 20, 50, 100, 1000, 10_000],
  };
  return {
    width: element.clientWidth,
    height: HEIGHT,
    padding: [8, 16, 0, 0],
    legend: { show: false },
    cursor: { y: false, sync: { key: "history" }, drag: { setScale: false } },
    scales: {
      x: { range: () => latest.current.span },
      y: { range: (_, __, max) => [0, Math.max(least, 1.1 * (max ?? 0))] },
    },
    axes: [
      {
        ...axis,
        size: 26,
        space: 70,
        grid: { show: false },
        values: (_, times, __, ___, step) => times.map((time) => timeOfDay(time, step < 60)),
      },
      {
        ...axis,
        size: 68,
        space: 28,
        incrs: sort && steps[sort],
        grid: { stroke: colour("line"), width: 1 },
        values: (_, values) => values.map(format),
      },
    ],
    series: [
      {},
      ...series.map((_, index) => {
        const stroke = colour(sort === "count" ? "bad" : `colour-${index}`);
        const bars = sort === "count" && {
          paths: uPlot.paths.bars?.({ size: [0.7, 8, 2] }),
          fill: stroke,
          width: 0,
          points: { show: false },
        };
        return {
          stroke,
          width: 1.5,
          fill: stroke.replace(")", ", 0.1)"),
          points: { space: 40, size: 4 },
          ...bars,
        };
      }),
    ],
    hooks: {
      draw: [drawMarks],
      setSelect: [zoom],
      setCursor: [({ cursor, data }) => onPoint(data[0][cursor.idx ?? -1])],
    },
  };
}

/** @param {PlotProps} props */
export function Plot(props) {
  const { title, times, series, format, sort } = props;
  const box = useRef(/** @type {HTMLDivElement | null} */ (null));
  const plot = useRef(/** @type {uPlot | undefined} */ (undefined));
  const latest = useRef(props);
  latest.current = props;
  const [pointed, setPointed] = useState(/** @type {number | undefined} */ (undefined));
  useEffect(() => {
    const element = box.current;
    if (!element) return;
    const made = new uPlot(optionsOf(element, latest, setPointed), columnsOf(latest.current), element);
    const sizes = new ResizeObserver(() => made.setSize({ width: element.clientWidth, height: HEIGHT }));
    sizes.observe(element);
    plot.current = made;
    return () => {
      sizes.disconnect();
      made.destroy();
    };
  }, [theme.use()]);
  useEffect(() => plot.current?.setData(columnsOf(props)), [times, props.span.join()]);

  const at = times.indexOf(pointed ?? -1);
  const figures = series.map(({ name, values }, index) => {
    const whole = sort === "count" ? values.reduce((sum, value) => sum + value, 0) : Math.max(-1, ...values);
    const value = at < 0 ? whole : (values[at] ?? -1);
    return span(
      null,
      series.length > 1 && [i({ class: `key colour-${index}` }), `${name} `],
      strong(null, value < 0 ? "–" : format(value)),
    );
  });
  const when = at < 0 ? (sort === "count" ? "in all" : "at most") : `at ${timeOfDay(times[at] ?? 0)}`;
  return figure(
    { class: "card plot" },
    figcaption(null, strong({ class: "grow" }, title), figures, span(null, when)),
    div({ ref: box, "aria-hidden": true }),
  );
}
