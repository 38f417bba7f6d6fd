//! Terminal colours.

/// Applies ANSI colours, if enabled.
#[derive(Clone, Copy)]
pub(super) struct Painter {
    pub(super) colour: bool,
}

impl Painter {
    fn paint(self, code: &str, text: &str) -> String {
        if self.colour {
            format!("\x1b[{code}m{text}\x1b[0m")
        } else {
            text.to_owned()
        }
    }

    pub(super) fn good(self, text: &str) -> String {
        self.paint("1;32", text)
    }

    pub(super) fn bad(self, text: &str) -> String {
        self.paint("1;31", text)
    }

    pub(super) fn notable(self, text: &str) -> String {
        self.paint("1;33", text)
    }

    /// The suffix of a headline that names its warnings; empty if there are none.
    pub(super) fn warning_codes<'a>(self, codes: impl Iterator<Item = &'a str>) -> String {
        match codes.collect::<Vec<_>>().join(", ").as_str() {
            "" => String::new(),
            codes => self.notable(&format!("  WARNING: {}", crate::printable(codes))),
        }
    }

    pub(super) fn dim(self, text: &str) -> String {
        self.paint("2", text)
    }
}
