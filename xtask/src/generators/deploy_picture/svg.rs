//! Writes the boxes and arrows of a flow chart as SVG.

/// The picture has a background of its own, so it stays readable if the theme of a page is not that of the system.
const STYLE: &str = "
text { font: 12.5px -apple-system, 'Segoe UI', 'Liberation Sans', Helvetica, Arial, sans-serif; fill: #1f2328 }
.centered { text-anchor: middle }
.flush-right { text-anchor: end }
.title { font-size: 14px; font-weight: bold }
.code { font-family: ui-monospace, Menlo, Consolas, 'Liberation Mono', monospace; font-size: 11.5px; font-weight: bold }
.heading { font-size: 17px }
.muted { fill: #59636e }
.on-marked { fill: #ffffff }
.page { fill: #ffffff }
.frame { fill: #f6f8fa; stroke: #818b98 }
.box { fill: #ffffff; stroke: #818b98 }
.plain { fill: #d1d9e0 }
.marked { fill: #0969da }
.good { fill: #dafbe1; stroke: #1a7f37 }
.bad { fill: #ffebe9; stroke: #cf222e }
.main { fill: none; stroke: #1f2328; stroke-width: 1.6 }
.failure { fill: none; stroke: #cf222e; stroke-width: 1.6; stroke-dasharray: 4 2.5 }
.main-head { fill: #1f2328 }
.failure-head { fill: #cf222e }
@media (prefers-color-scheme: dark) {
  text, .main-head { fill: #f0f6fc }
  .muted { fill: #9198a1 }
  .page { fill: #0d1117 }
  .frame { fill: #151b23; stroke: #656c76 }
  .box { fill: #0d1117; stroke: #656c76 }
  .plain { fill: #3d444d }
  .marked { fill: #1f6feb }
  .good { fill: #12261e; stroke: #3fb950 }
  .bad { fill: #2d1519; stroke: #f85149 }
  .main { stroke: #f0f6fc }
  .failure { stroke: #f85149 }
  .failure-head { fill: #f85149 }
}
";

const LINE_HEIGHT: usize = 15;
/// The height of the label that has the name of a function.
const LABEL_HEIGHT: usize = 22;

/// A rectangle, in pixels.
#[derive(Clone, Copy)]
pub(super) struct Area {
    pub left: usize,
    pub top: usize,
    pub width: usize,
    pub height: usize,
}

impl Area {
    pub fn right(self) -> usize {
        self.left + self.width
    }

    pub fn bottom(self) -> usize {
        self.top + self.height
    }

    /// Returns the point halfway between left and right.
    pub fn center(self) -> usize {
        self.left + self.width / 2
    }

    /// Returns the point halfway between top and bottom.
    pub fn middle(self) -> usize {
        self.top + self.height / 2
    }
}

#[derive(Clone, Copy)]
pub(super) enum Way {
    Main,
    Failure,
}

impl Way {
    fn class(self) -> &'static str {
        match self {
            Self::Main => "main",
            Self::Failure => "failure",
        }
    }
}

/// The function that a box names.
pub(super) struct Function {
    pub name: String,
    pub is_marked: bool,
    pub tooltip: String,
}

pub(super) struct Canvas {
    elements: Vec<String>,
}

impl Canvas {
    pub fn new(width: usize, height: usize) -> Self {
        let size = format!(r#"width="{width}" height="{height}" viewBox="0 0 {width} {height}""#);
        let mut elements = vec![
            format!(r#"<svg xmlns="http://www.w3.org/2000/svg" {size}>"#),
            format!("<style>{STYLE}</style>"),
        ];
        for way in [Way::Main, Way::Failure] {
            let class = way.class();
            let measures =
                r#"markerUnits="userSpaceOnUse" markerWidth="8" markerHeight="8" refX="7" refY="4""#;
            let head = format!(r#"<path class="{class}-head" d="M0 0L8 4L0 8z"/>"#);
            elements.push(format!(r#"<marker id="{class}" {measures} orient="auto">{head}</marker>"#));
        }

        let mut canvas = Self { elements };
        canvas.rectangle("page", Area { left: 0, top: 0, width, height }, 6);
        canvas
    }

    pub fn finish(self) -> String {
        format!("{}\n</svg>\n", self.elements.join("\n"))
    }

    pub fn heading(&mut self, left: usize, baseline: usize, text: &str) {
        self.text("code heading", left, baseline, text);
    }

    /// Explains the colour of marked functions and the arrows of failures.
    pub fn legend(&mut self, left: usize, baseline: usize, marked: &str) {
        self.rectangle("marked", Area { left, top: baseline - 11, width: 22, height: 13 }, 3);
        self.text("muted", left + 28, baseline, marked);
        self.arrow(Way::Failure, &[(left + 226, baseline - 4), (left + 258, baseline - 4)]);
        self.text("muted", left + 264, baseline, "failure");
    }

    /// Writes a remark that ends at `right`.
    pub fn note(&mut self, right: usize, baseline: usize, text: &str) {
        self.text("muted flush-right", right, baseline, text);
    }

    /// Draws the frame around the steps of a loop.
    pub fn frame(&mut self, area: Area) {
        self.rectangle("frame", area, 10);
    }

    /// Writes a sentence that begins with a title in bold.
    pub fn title(&mut self, left: usize, baseline: usize, title: &str, rest: &str) {
        self.text("", left, baseline, &format!(r#"<tspan class="title">{title}</tspan>, {rest}"#));
    }

    pub fn start(&mut self, area: Area, text: &str) {
        self.rectangle("box", area, area.height / 2);
        self.lines("centered title", area.center(), area.middle(), &[text]);
    }

    /// Draws a state in which an execution ends.
    pub fn end(&mut self, way: Way, area: Area, title: &str, caption: &[&str]) {
        let class = match way {
            Way::Main => "good",
            Way::Failure => "bad",
        };
        self.rectangle(class, area, area.height / 2);
        let text = format!(r#"<tspan class="title">{title}</tspan> {}"#, caption.join(" "));
        self.lines("centered", area.center(), area.middle(), &[&text]);
    }

    /// Draws a box with a function above its caption.
    pub fn step(&mut self, area: Area, function: &Function, caption: &[&str]) {
        self.rectangle("box", area, 6);
        let label =
            Area { left: area.left + 3, top: area.top + 3, width: area.width - 6, height: LABEL_HEIGHT };
        self.label(label, function);
        self.lines("centered", area.center(), label.bottom().midpoint(area.bottom()), caption);
    }

    /// Draws a bar with a function that handles failures, and its caption beside it.
    pub fn handler(&mut self, area: Area, function: &Function, caption: &[&str]) {
        self.rectangle("bad", area, 6);
        let top = area.middle() - LABEL_HEIGHT / 2;
        let label = Area { left: area.left + 14, top, width: 100, height: LABEL_HEIGHT };
        self.label(label, function);
        self.lines("", label.right() + 12, area.middle(), caption);
    }

    /// Draws an arrow through these points.
    pub fn arrow(&mut self, way: Way, points: &[(usize, usize)]) {
        let class = way.class();
        let points: Vec<String> = points.iter().map(|(x, y)| format!("{x},{y}")).collect();
        let points = points.join(" ");
        self.elements
            .push(format!(r#"<polyline class="{class}" points="{points}" marker-end="url(#{class})"/>"#));
    }

    /// Draws an arrow between two areas that stand side by side.
    pub fn arrow_beside(&mut self, way: Way, from: Area, to: Area) {
        let (start, end) =
            if from.left < to.left { (from.right(), to.left) } else { (from.left, to.right()) };
        self.arrow(way, &[(start, from.middle()), (end, from.middle())]);
    }

    fn label(&mut self, area: Area, function: &Function) {
        let (background, text) = if function.is_marked {
            ("marked", "code centered on-marked")
        } else {
            ("plain", "code centered")
        };
        self.elements.push(format!("<g><title>{}</title>", function.tooltip));
        self.rectangle(background, area, 4);
        self.lines(text, area.center(), area.middle(), &[&function.name]);
        self.elements.push("</g>".to_owned());
    }

    /// Writes lines of text that are centered vertically on `middle`.
    fn lines(&mut self, class: &str, x: usize, middle: usize, lines: &[&str]) {
        let first_baseline = middle + 4 - (lines.len() - 1) * LINE_HEIGHT / 2;
        for (index, line) in lines.iter().enumerate() {
            self.text(class, x, first_baseline + index * LINE_HEIGHT, line);
        }
    }

    fn text(&mut self, class: &str, x: usize, baseline: usize, text: &str) {
        self.elements.push(format!(r#"<text class="{class}" x="{x}" y="{baseline}">{text}</text>"#));
    }

    fn rectangle(&mut self, class: &str, area: Area, radius: usize) {
        let Area { left, top, width, height } = area;
        let place = format!(r#"x="{left}" y="{top}" width="{width}" height="{height}""#);
        self.elements.push(format!(r#"<rect class="{class}" {place} rx="{radius}"/>"#));
    }
}
