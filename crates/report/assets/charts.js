// Adds a shared cursor, zoom and series toggles to the time charts. Without it they are complete, static SVG.

/**
 * The types of a chart's `data-chart` attribute. Times are in nanoseconds, and positions in layout units.
 * @typedef {"duration" | "bytes" | "number" | "percent"} Unit
 * @typedef {[time: number, value: number | null, lowOrEnd?: number | null]} Point
 * @typedef {{ label: string | null, colour: string, shape: "line" | "dashed" | "area" | "band" | "bars",
 *   points: Point[], legend: [x: number, y: number, width: number] | null, isHidden?: boolean }} Series
 * @typedef {{ top: number, bottom: number, label: string, labelY: number, isLog: boolean, unit: Unit,
 *   series: Series[] }} Panel
 * @typedef {{ from: number, until: number | null, label: string, colour: string }} Mark
 * @typedef {{ left: number, right: number, end: number, label: string, labelRows: number, marks: Mark[],
 *   panels: Panel[] }} ChartData
 * @typedef {[from: number, to: number]} TimeRange
 */

const INK = "#1B2430";
const MUTED = "#5F6B7A";
const GRID = "#E3E8EE";
const PAPER = "#FFFFFF";
const WIDTH = 960;
const LINE = 18;
const MIN_DRAG = 6;
/** @type {Record<Unit, [scale: number, suffix: string, from?: number][]>} */
// biome-ignore format: one row per unit
const UNITS = {
  duration: [[3.6e12, " h", 3], [6e10, " min", 3], [1e9, " s"], [1e6, " ms"], [1e3, " us"], [1, " ns"]],
  bytes: [[2 ** 30, " GiB"], [2 ** 20, " MiB"], [1024, " KiB"], [1, " B"]],
  number: [[1e9, "G"], [1e6, "M"], [1e3, "k"], [1, ""]],
  percent: [[0.01, " %"]],
};
/** @type {TimeChart[]} */
const charts = [];
/** @type {TimeRange | null} */
let zoom = null;

/** @template T @param {T | null | undefined} value @returns {T} */
function required(value) {
  if (value === null || value === undefined) throw new Error("the chart is incomplete");
  return value;
}

/** @param {number} value @param {Unit} unit */
function unitOf(value, unit) {
  return required(UNITS[unit].find(([scale, , from = 1]) => Math.abs(value) >= scale * from) ?? UNITS[unit].at(-1));
}

/** @param {number} value @param {Unit} unit */
function format(value, unit, digits = 3) {
  const [scale, suffix] = unitOf(value, unit);
  return Number((value / scale).toPrecision(digits)) + suffix;
}

/** @param {TimeRange} range @param {number} count @param {Unit} unit */
function linearTicks([low, high], count, unit) {
  const [scale] = unitOf(high, unit);
  const raw = (high - low) / count / scale;
  const power = 10 ** Math.floor(Math.log10(raw));
  const step = ([1, 2, 5].find((factor) => factor * power >= raw) ?? 10) * power * scale;
  const ticks = [];
  for (let index = Math.ceil(low / step); index * step <= high && ticks.length < 50; index++) ticks.push(index * step);
  return ticks;
}

/** @param {number} low @param {number} high */
function logTicks(low, high) {
  const factors = high / low > 300 ? [1] : [1, 2, 5];
  const ticks = [];
  for (let power = 10 ** Math.floor(Math.log10(low)); power <= high; power *= 10) {
    ticks.push(...factors.map((factor) => factor * power));
  }
  return ticks.filter((tick) => tick >= low && tick <= high);
}

/** @param {Element} parent @param {string} tag @param {Record<string, string | number>} attributes */
function add(parent, tag, attributes = {}, text = "") {
  const element = /** @type {SVGGraphicsElement} */ (document.createElementNS(parent.namespaceURI, tag));
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, String(value));
  element.textContent = text;
  return parent.appendChild(element);
}

/**
 * The points in a range of time, and their neighbours outside it.
 * @param {Series} series @param {TimeRange} range
 */
function within({ points, shape }, [from, to]) {
  if (shape === "bars") return points.filter(([start, , end]) => (end ?? start) >= from && start <= to);
  return points.filter(
    (point, index) => (points[index + 1] ?? point)[0] >= from && (points[index - 1] ?? point)[0] <= to,
  );
}

/**
 * Splits a series at its gaps.
 * @param {Point[]} points
 */
function segments(points) {
  /** @type {Point[][]} */
  const found = [[]];
  for (const point of points) {
    if (point[1] === null) found.push([]);
    else found.at(-1)?.push(point);
  }
  return found.filter((segment) => segment.length > 0);
}

/** @param {Series} series @param {number} time @param {Unit} unit */
function valueAt({ points, shape }, time, unit) {
  if (shape === "bars") {
    return format(points.find(([start, , end]) => start <= time && time < (end ?? start))?.[1] ?? 0, unit);
  }
  if (time < (points[0]?.[0] ?? Infinity) || time > (points.at(-1)?.[0] ?? -Infinity)) return "-";
  const [, value, low] = points.reduce((best, point) =>
    Math.abs(point[0] - time) < Math.abs(best[0] - time) ? point : best,
  );
  if (value === null) return "-";
  return shape === "band" ? `${format(low ?? value, unit)} to ${format(value, unit)}` : format(value, unit);
}

class TimeChart {
  /** @param {Element} figure */
  constructor(figure) {
    /** @type {ChartData} */
    this.data = JSON.parse(required(figure.getAttribute("data-chart")));
    const { panels, left, right } = this.data;
    this.left = left;
    this.right = right;
    this.top = required(panels[0]).top;
    this.bottom = required(panels.at(-1)).bottom;
    this.svg = required(figure.querySelector("svg"));
    this.svg.setAttribute("role", "group");
    this.original = /** @type {SVGElement} */ (required(this.svg.querySelector(".plots")));
    const root = add(this.svg, "g", { transform: `scale(${this.svg.viewBox.baseVal.width / WIDTH})`, class: "live" });
    this.redrawn = add(root, "g", { class: "redrawn" });
    this.cursor = add(root, "g", { class: "cursor" });
    this.reset = figure.appendChild(document.createElement("button"));
    Object.assign(this.reset, { textContent: "Reset zoom", hidden: true, onclick: () => setZoom(null) });
    for (const series of panels.flatMap((panel) => panel.series)) this.addToggle(root, series);
    this.addSurface(root);
  }

  /** @returns {TimeRange} */
  get range() {
    return zoom ?? [0, this.data.end];
  }

  /** @param {number} time */
  x(time) {
    const [from, to] = this.range;
    return this.left + ((time - from) / (to - from)) * (this.right - this.left);
  }

  /** @param {PointerEvent} event */
  timeOf(event) {
    const box = this.svg.getBoundingClientRect();
    const [from, to] = this.range;
    const share = (((event.clientX - box.left) / box.width) * WIDTH - this.left) / (this.right - this.left);
    return from + Math.min(Math.max(share, 0), 1) * (to - from);
  }

  /** @param {Element} root @param {Series} series */
  addToggle(root, series) {
    if (series.legend === null) return;
    const [x, y, width] = series.legend;
    const area = { x: x - 5, y: y - 9, width: width + 8, height: LINE, fill: PAPER, class: "toggle" };
    const button = { role: "button", tabindex: 0, "aria-label": series.label ?? "", "aria-pressed": "true" };
    const element = add(root, "rect", { ...area, ...button });
    const toggle = () => {
      series.isHidden = !series.isHidden;
      element.setAttribute("aria-pressed", String(!series.isHidden));
      this.draw();
    };
    element.onclick = toggle;
    element.onkeydown = (event) => {
      if (event.key !== "Enter" && event.key !== " ") return;
      event.preventDefault();
      toggle();
    };
  }

  /** @param {Element} root */
  addSurface(root) {
    const size = { width: this.right - this.left, height: this.bottom - this.top };
    const surface = add(root, "rect", { x: this.left, y: this.top, ...size, class: "surface" });
    /** @type {number | null} */
    let start = null;
    surface.onpointerdown = (event) => {
      if (event.button !== 0) return;
      start = this.timeOf(event);
      if (event.isTrusted) surface.setPointerCapture(event.pointerId);
    };
    surface.onpointermove = (event) => {
      for (const chart of charts) chart.point(this.timeOf(event), start);
    };
    surface.onpointerup = (event) => {
      if (start === null) return;
      const from = Math.min(start, this.timeOf(event));
      const to = Math.max(start, this.timeOf(event));
      start = null;
      if (this.x(to) - this.x(from) >= MIN_DRAG && to - from >= 1e3) setZoom([from, to]);
    };
    surface.onpointerleave = surface.onpointercancel = () => {
      start = null;
      for (const chart of charts) chart.cursor.replaceChildren();
    };
    surface.ondblclick = () => setZoom(null);
  }

  /**
   * Shows the values at `time`, and the range that is being selected from `start`.
   * @param {number} time @param {number | null} start
   */
  point(time, start) {
    this.cursor.replaceChildren();
    const x = this.x(time);
    const column = { y: this.top, height: this.bottom - this.top };
    if (x > this.right + 1) return;
    if (start !== null) {
      const selection = { x: Math.min(x, this.x(start)), width: Math.abs(x - this.x(start)) };
      add(this.cursor, "rect", { ...column, ...selection, fill: MUTED, opacity: 0.2 });
    }
    add(this.cursor, "rect", { ...column, x: x - 0.5, width: 1, fill: INK });
    for (const { series, unit, top } of this.data.panels) {
      const shown = series.filter((it) => !it.isHidden && it.shape !== "area");
      const group = add(this.cursor, "g");
      const box = add(group, "rect", { height: shown.length * 15 + 23, rx: 4, fill: PAPER, stroke: GRID });
      add(group, "text", { x: 6, y: 15, fill: MUTED }, format(time, "duration", 5));
      for (const [row, it] of shown.entries()) {
        const value = valueAt(it, time, unit);
        add(group, "circle", { cx: 10, cy: 26 + row * 15, r: 3.5, fill: it.colour });
        add(group, "text", { x: 18, y: 30 + row * 15, fill: INK }, it.label ? `${it.label}: ${value}` : value);
      }
      const width = group.getBBox().width + 12;
      box.setAttribute("width", String(width));
      group.setAttribute("transform", `translate(${x + width + 8 > this.right ? x - width - 8 : x + 8} ${top + 4})`);
    }
  }

  draw() {
    const { panels, label } = this.data;
    const isChanged = zoom !== null || panels.some((panel) => panel.series.some((series) => series.isHidden));
    this.original.style.display = isChanged ? "none" : "";
    this.reset.hidden = zoom === null;
    this.redrawn.replaceChildren();
    this.cursor.replaceChildren();
    if (!isChanged) return;
    for (const panel of panels) this.drawPanel(panel);
    this.drawMarkLabels();
    const middle = { fill: MUTED, "text-anchor": "middle" };
    for (const tick of linearTicks(this.range, 9, "duration")) {
      const text = format(tick, "duration", 9);
      add(this.redrawn, "text", { x: this.x(tick), y: this.bottom + 19, class: "time", ...middle }, text);
    }
    const centre = (this.left + this.right) / 2;
    add(this.redrawn, "text", { x: centre, y: this.bottom + 40, class: "title", ...middle }, label);
  }

  drawMarkLabels() {
    const [from, to] = this.range;
    /** @type {number[]} */
    const rowEnds = Array(this.data.labelRows).fill(-Infinity);
    const marks = this.data.marks.filter((mark) => mark.label && mark.from <= to && (mark.until ?? mark.from) >= from);
    for (const mark of marks.sort((a, b) => a.from - b.from)) {
      const width = mark.label.length * 6.5;
      const x = Math.min(Math.max(this.x(mark.from), this.left), WIDTH - width);
      const row = rowEnds.findIndex((end) => end <= x);
      if (row < 0) continue;
      rowEnds[row] = x + width + 8;
      add(this.redrawn, "text", { x, y: this.top - 5 - row * LINE, fill: mark.colour, class: "mark" }, mark.label);
    }
  }

  /** @param {Panel} panel */
  drawPanel({ top, bottom, label, labelY, isLog, unit, series }) {
    const shown = series.filter((it) => !it.isHidden).map((it) => ({ ...it, points: within(it, this.range) }));
    const values = shown.flatMap((it) => it.points.map((point) => point[1] ?? 0)).filter((value) => value > 0);
    const high = values.length > 0 ? Math.max(...values) * 1.08 : 1;
    const lowest = Math.min(...values);
    const usesLog = isLog && high / lowest > 20;
    const low = usesLog ? lowest / 1.2 : 0;
    const width = this.right - this.left;
    const height = bottom - top;
    /** @param {number | null | undefined} value */
    const y = (value) => {
      const level = Math.max(value ?? low, low);
      return bottom - height * (usesLog ? Math.log(level / low) / Math.log(high / low) : level / high);
    };
    const title = usesLog ? `${label}, log scale` : label;
    add(this.redrawn, "text", { x: 24, y: labelY + 4, fill: MUTED, class: "title" }, title);
    for (const tick of usesLog ? logTicks(low, high) : linearTicks([0, high], height / 40, unit)) {
      const place = { x: this.left - 8, y: y(tick) + 4, "text-anchor": "end" };
      add(this.redrawn, "path", { d: `M${this.left} ${y(tick)}H${this.right}`, stroke: GRID });
      add(this.redrawn, "text", { ...place, fill: MUTED, class: "value" }, tick ? format(tick, unit) : "0");
    }
    // A nested viewport clips what lies outside the range.
    const viewBox = `${this.left} ${top} ${width} ${height + 2}`;
    const plot = add(this.redrawn, "svg", { x: this.left, y: top, width, height: height + 2, viewBox });
    /** @param {TimeRange} range @param {number} level @param {string} fill @param {number} opacity */
    const block = ([from, to], level, fill, opacity) => {
      const size = { width: Math.max(this.x(to) - this.x(from), 1.25), height: Math.max(bottom - level, 1) };
      add(plot, "rect", { x: this.x(from), y: level, ...size, fill, opacity });
    };
    /** @param {Point[]} points @param {1 | 2} column */
    const path = (points, column) => points.map((point) => `${this.x(point[0])},${y(point[column])}`).join(" ");
    for (const { from, until, colour } of this.data.marks) {
      block([from, until ?? from], top, colour, until === null ? 0.7 : 0.08);
    }
    for (const { shape, points, colour } of shown) {
      for (const segment of segments(points)) {
        if (shape === "bars") {
          for (const [from, value, to] of segment) block([from, to ?? from], y(value), colour, 0.85);
        } else if (shape === "band" || shape === "area") {
          const outline = `${path(segment, 1)} ${path(segment.reverse(), 2)}`;
          add(plot, "polygon", { points: outline, fill: colour, opacity: 0.2 });
        } else if (segment.length === 1) {
          const [time, value] = required(segment[0]);
          add(plot, "circle", { cx: this.x(time), cy: y(value), r: 2.5, fill: colour });
        } else {
          const dashes = shape === "dashed" ? "5 4" : "none";
          const stroke = { stroke: colour, "stroke-width": 1.75, "stroke-dasharray": dashes };
          add(plot, "polyline", { points: path(segment, 1), fill: "none", ...stroke });
        }
      }
    }
  }
}

/** @param {TimeRange | null} range */
function setZoom(range) {
  zoom = range;
  for (const chart of charts) chart.draw();
}

const figures = document.querySelectorAll("[data-chart]");
charts.push(...Array.from(figures, (figure) => new TimeChart(figure)));
figures[0]?.before(
  Object.assign(document.createElement("p"), {
    className: "hint",
    textContent:
      "Drag across a time chart to zoom, and double-click to reset. Click a legend entry to hide its series.",
  }),
);
