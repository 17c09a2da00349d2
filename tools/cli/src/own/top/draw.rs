//! Renders the `top` screen.

use ottla_client::ClientError;
use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Modifier, Style};
use ratatui::text::Line;
use ratatui::widgets::{Block, Paragraph, Row, Table};

use super::rates::{View, format_consumed, format_rate};

/// The width of a number column: `12.3M`, or an offset of ten digits.
const NUMBER: u16 = 10;
/// The width of the longest group state, `CompletingRebalance`.
const STATE: u16 = 19;

/// The header above the tables.
pub(super) struct Title<'a> {
    pub(super) bootstrap: &'a str,
    pub(super) interval: f64,
    pub(super) paused: bool,
    pub(super) error: Option<&'a ClientError>,
}

impl Title<'_> {
    fn lines(&self, view: &View) -> [String; 3] {
        let first = format!(
            "ottla top · {} records/s in · {} records/s out · {}",
            format_rate(view.produced),
            format_rate(view.consumed),
            self.bootstrap,
        );
        let second = match (self.error, self.paused) {
            (Some(error), _) => format!("{error}; trying again"),
            (None, true) => "paused · space resumes · q quits".to_owned(),
            (None, false) => format!("every {} s · space pauses · q quits", self.interval),
        };
        let health = match self.error {
            Some(_) => "cluster state unknown; the tables are outdated".to_owned(),
            None => {
                let state =
                    view.health.summary().unwrap_or_else(|| "all replicas in sync".to_owned());
                [&[state], view.health.omissions.as_slice()].concat().join(" · ")
            }
        };
        [first, health, second]
    }
}

/// Draws the header and the topic, group, queue and partition tables.
pub(super) fn draw(frame: &mut Frame<'_>, title: &Title<'_>, view: &View) {
    let queue_rows: Vec<_> = view.queues().collect();
    let parts = Layout::vertical([
        Constraint::Length(3),
        Constraint::Fill(1),
        Constraint::Fill(1),
        if queue_rows.is_empty() { Constraint::Length(0) } else { Constraint::Fill(1) },
        Constraint::Fill(1),
    ]);
    let [head, topics, groups, queues, partitions] = parts.areas(frame.area());
    let [first, health, second] = title.lines(view);
    let first = Line::styled(first, Style::new().add_modifier(Modifier::BOLD));
    frame.render_widget(Paragraph::new(vec![first, Line::raw(health), Line::raw(second)]), head);

    let rows = view.topics.iter().map(|row| {
        let numbers = [
            row.partitions.to_string(),
            format_rate(row.produced),
            format_consumed(row.consumed, row.awaits_commit),
        ];
        cells(&row.name, &numbers)
    });
    table(frame, topics, "topics", &["topic", "partitions", "in/s", "out/s"], rows.collect());
    let rows = view.groups.iter().map(|row| {
        let numbers = [
            row.state.clone(),
            row.lag.to_string(),
            format_consumed(row.consumed, row.awaits_commit),
            row.until_done_text(),
        ];
        cells(&row.name, &numbers)
    });
    let titles = ["group", "state", "lag", "out/s", "done in"];
    table(frame, groups, "groups · members: ottla groups GROUP --members", &titles, rows.collect());
    let titles = ["share group", "depth", "oldest", "in flight", "delayed", "dead"];
    table(frame, queues, "queues", &titles, queue_rows);
    let rows = view
        .partitions
        .iter()
        .map(|row| cells(&row.name, &[format_rate(row.produced), row.end.to_string()]));
    let titles = ["partition", "in/s", "end"];
    table(frame, partitions, "busiest partitions", &titles, rows.collect());
}

fn cells(name: &str, numbers: &[String]) -> Vec<String> {
    std::iter::once(name.to_owned()).chain(numbers.iter().cloned()).collect()
}

fn table(
    frame: &mut Frame<'_>,
    area: Rect,
    title: &'static str,
    titles: &[&str],
    rows: Vec<Vec<String>>,
) {
    // The name column gets the width that the numbers leave.
    let widths = titles.iter().enumerate().map(|(column, title)| match (column, *title) {
        (0, _) => Constraint::Fill(1),
        (_, "state") => Constraint::Length(STATE),
        _ => Constraint::Length(NUMBER),
    });
    let widths: Vec<Constraint> = widths.collect();
    let row = |cells: Vec<String>| {
        Row::new(cells.into_iter().enumerate().map(|(column, cell)| match column {
            0 => Line::raw(cell),
            _ => Line::raw(cell).right_aligned(),
        }))
    };
    let header = row(titles.iter().map(|title| (*title).to_owned()).collect());
    let header = header.style(Style::new().add_modifier(Modifier::REVERSED));
    // Rows are sorted busiest first, so those that do not fit matter least.
    let room = usize::from(area.height);
    let rows = rows.into_iter().take(room).map(row).collect::<Vec<_>>();
    let table = Table::new(rows, widths).header(header).block(Block::bordered().title(title));
    frame.render_widget(table, area);
}

#[cfg(test)]
mod tests {
    use ottla_coordinator::group::Lag;
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    use super::super::rates::{GroupRow, Outlook, PartitionRow, TopicRow};
    use super::*;

    fn screen(width: u16, height: u16, title: &Title<'_>) -> String {
        let lag = |records| Lag { records, ..Lag::default() };
        let view = View {
            produced: 1_500.0,
            topics: vec![TopicRow {
                name: "orders".to_owned(),
                partitions: 3,
                ..Default::default()
            }],
            groups: vec![
                GroupRow { name: "billing".to_owned(), lag: lag(42), ..Default::default() },
                GroupRow {
                    name: "a-group-with-a-name-of-25".to_owned(),
                    state: "CompletingRebalance".to_owned(),
                    lag: lag(1),
                    outlook: Outlook::Never,
                    ..Default::default()
                },
            ],
            partitions: vec![PartitionRow { name: "orders-2".to_owned(), ..Default::default() }],
            ..View::default()
        };
        let mut terminal = Terminal::new(TestBackend::new(width, height)).expect("a terminal");
        terminal.draw(|frame| draw(frame, title, &view)).expect("drawn");
        terminal.backend().to_string()
    }

    #[test]
    fn the_screen_shows_rates_lag_and_partitions() {
        let title =
            Title { bootstrap: "localhost:9092", interval: 1.0, paused: false, error: None };
        let drawn = screen(120, 30, &title);
        for part in ["1.5k records/s in", "orders", "billing", "42", "orders-2", "q quits"] {
            assert!(drawn.contains(part), "{part} is not on the screen\n{drawn}");
        }
        // The content must also fit the default terminal size of 80x24.
        let narrow = screen(80, 24, &title);
        for part in
            ["a-group-with-a-name-of-25", "CompletingRebalance", " 42 ", "never", "orders-2"]
        {
            assert!(narrow.contains(part), "{part} is not on the screen\n{narrow}");
        }
        let trouble = ClientError::TimedOut;
        let title = Title { error: Some(&trouble), ..title };
        let failing = screen(120, 30, &title);
        assert!(failing.contains("trying again") && !failing.contains("in sync"), "{failing}");
        let title = Title { bootstrap: &"broker:9092,".repeat(9), ..title };
        assert!(screen(80, 24, &title).contains("0.0 records/s out"));
        // A screen too small for any content must not cause a panic.
        screen(3, 2, &title);
        screen(1, 1, &title);
    }
}
