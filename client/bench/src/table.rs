//! Prints a benchmark report as a two-column table or as JSON.

use comfy_table::presets;
use meridian_cli::Output;
use serde::Serialize;

use crate::BenchError;

/// Name and value rows, in print order.
#[derive(Debug, Default)]
pub(crate) struct Table(Vec<(String, String)>);

impl Table {
    pub(crate) fn row(&mut self, name: impl Into<String>, value: impl Into<String>) {
        self.0.push((name.into(), value.into()));
    }

    fn render(&self) -> String {
        let mut table = comfy_table::Table::new();
        table.load_style(presets::NOTHING).add_rows(self.0.iter().map(|(name, value)| [name, value]));
        for column in table.column_iter_mut() {
            column.set_padding((0, 2));
        }
        table.trim_fmt() + "\n"
    }
}

/// Prints the table, or the report as one line of JSON.
pub(crate) fn print(output: Output, table: &Table, report: &impl Serialize) -> Result<(), BenchError> {
    match output {
        Output::Human => print!("{}", table.render()),
        Output::Json => {
            let line = serde_json::to_string(report).map_err(|error| BenchError::Local(error.to_string()))?;
            println!("{line}");
        }
    }
    Ok(())
}
