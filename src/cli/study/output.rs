//! What a study prints, and the files that it writes.

use std::error::Error;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use tidegate_study::{Document, Study};

use super::{StudyArguments, plan};
use crate::cli::folder::{self, Folder};
use crate::cli::{Failure, print};
use tidegate_report::{AtomicFile, csv, parquet, write_atomically};

pub(super) struct Output<'a> {
    command: &'a str,
    json: bool,
    folder: Option<Folder>,
}

impl<'a> Output<'a> {
    /// Checks before the first run that the folder is writable.
    pub(super) fn open(
        arguments: &StudyArguments,
        command: &'a str,
        file: &str,
        live: bool,
    ) -> Result<Self, Failure> {
        let name = format!(
            "{}-{command}-{}",
            folder::stem(file),
            if live { "live" } else { "sim" }
        );
        // A plan's JSON refers to its files.
        let default = (command == plan::COMMAND).then(|| default_folder(&name));
        let out = arguments.out.as_deref().or(default.as_deref());
        Self::named(command, &name, out, arguments.json)
    }

    /// Writes to `out`, or else to `results/NAME` unless JSON is printed.
    pub(super) fn named(
        command: &'a str,
        name: &str,
        out: Option<&Path>,
        json: bool,
    ) -> Result<Self, Failure> {
        let default = (!json).then(|| default_folder(name));
        let folder = out.or(default.as_deref()).map(Folder::open).transpose()?;
        Ok(Self {
            command,
            json,
            folder,
        })
    }

    pub(super) fn folder(&self) -> Option<&Path> {
        self.folder.as_ref().map(|folder| folder.path.as_path())
    }

    /// Prints the result even if its files cannot be written.
    pub(super) fn write(&self, study: &dyn Study, document: &Document) -> Result<(), Failure> {
        let saved = self.folder().map_or(Ok(String::new()), |folder| {
            self.save(folder, study, document).map_err(|error| {
                Failure::Surroundings(format!(
                    "{}: cannot write the results: {error}",
                    folder.display()
                ))
            })?;
            Ok(format!(
                "\nreport in {}\n",
                folder.join(self.command).with_extension("html").display()
            ))
        });
        let printed = if self.json {
            print::written(write_json(study, &mut io::stdout().lock()))
        } else {
            print::out(
                &(document.layout().text(print::colour()) + saved.as_deref().unwrap_or_default()),
            )
        };
        saved.and(printed)
    }

    fn save(
        &self,
        folder: &Path,
        study: &dyn Study,
        document: &Document,
    ) -> Result<(), Box<dyn Error>> {
        let path = |suffix: &str| folder.join(format!("{}{suffix}", self.command));
        self.move_previous_aside(folder)?;
        let mut json = AtomicFile::create(&path(".json"))?;
        write_json(study, &mut json)?;
        json.commit()?;
        document.remove_journal();
        for (name, text) in study.attachments() {
            write_atomically(&folder.join(name), text.as_bytes())?;
        }
        let columns = study.columns();
        write_atomically(&path(".csv"), csv(&columns).as_bytes())?;
        write_atomically(&path(".parquet"), &parquet(&columns)?)?;
        write_atomically(&path(".html"), document.html()?.as_bytes())?;
        for chart in &document.charts {
            write_atomically(
                &path(&format!("-{}.svg", chart.name)),
                chart.svg()?.as_bytes(),
            )?;
            chart.write_png(&path(&format!("-{}.png", chart.name)))?;
        }
        Ok(())
    }

    /// Moves the files of an earlier study into `COMMAND.N/`. Other files in the folder stay.
    fn move_previous_aside(&self, folder: &Path) -> io::Result<()> {
        let is_output = |name: &str| match name
            .strip_prefix(self.command)
            .and_then(|rest| rest.rsplit_once('.'))
        {
            Some(("", "json" | "csv" | "parquet" | "html")) => true,
            Some((chart, "svg" | "png")) => chart.starts_with('-'),
            Some(("-scenario" | "-degraded" | "-closest" | "-publishers", "toml")) => {
                self.command == plan::COMMAND
            }
            Some((server, "conf" | "env")) => {
                self.command == plan::COMMAND && server.starts_with("-server")
            }
            Some((stream, "json")) => {
                self.command == plan::COMMAND && stream.starts_with("-stream")
            }
            _ => false,
        };
        let mut previous = folder.read_dir()?.collect::<io::Result<Vec<_>>>()?;
        previous.retain(|entry| entry.file_name().to_str().is_some_and(is_output));
        if previous.is_empty() {
            return Ok(());
        }
        let aside = folder::free_name(|number| folder.join(format!("{}.{number}", self.command)));
        std::fs::create_dir(&aside)?;
        print::note(&format!(
            "moving the previous result to {}",
            aside.display()
        ));
        previous
            .iter()
            .try_for_each(|entry| std::fs::rename(entry.path(), aside.join(entry.file_name())))
    }
}

fn default_folder(name: &str) -> PathBuf {
    Path::new("results").join(name)
}

fn write_json(study: &dyn Study, out: &mut dyn Write) -> io::Result<()> {
    let mut out = BufWriter::new(out);
    study.write_json(&mut out)?;
    writeln!(out)?;
    out.flush()
}
