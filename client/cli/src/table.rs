//! Tables for human-readable output.

use comfy_table::{Table, presets};

/// Renders a borderless table with two spaces between columns. Every line ends with a newline.
pub(crate) fn render(header: &[&str], rows: &[Vec<String>]) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(header).add_rows(rows);
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.trim_fmt() + "\n"
}

/// Formats a value, or `-` if it is absent.
pub(crate) fn optional(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_string(), |value| value.to_string())
}

/// Numbers separated by commas.
pub(crate) fn list(values: impl IntoIterator<Item = u64>) -> String {
    values.into_iter().map(|value| value.to_string()).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up() {
        let table =
            render(&["A", "LONG"], &[vec!["wide cell".into(), "1".into()], vec!["b".into(), "22".into()]]);
        assert_eq!(table, "A          LONG\nwide cell  1\nb          22\n");
    }

    #[test]
    fn rows_may_be_short_or_absent() {
        assert_eq!(render(&["A", "B", "C"], &[vec!["1".into(), "2".into()]]), "A  B  C\n1  2\n");
        assert_eq!(render(&["A", "B"], &[]), "A  B\n");
    }
}
