//! Charts as SVG text and PNG files.

use std::io;
use std::path::Path;

use plotters::prelude::*;

use super::Chart;
use super::canvas::{Canvas, OVERSAMPLING, Paint, TextOffset};
use super::layout::{Layout, WIDTH};
use crate::atomic_file::temporary_beside;
use crate::text::escape_html;

/// A chart that could not be drawn or written.
#[derive(Debug, thiserror::Error)]
pub enum ChartError {
    /// Rendering failed.
    #[error("cannot draw the chart `{name}`: {why}")]
    Draw {
        /// Name of the chart.
        name: &'static str,
        /// The renderer's error message.
        why: String,
    },
    /// The file could not be written.
    #[error(transparent)]
    Write(#[from] io::Error),
}

impl Chart {
    /// The chart as an SVG document.
    ///
    /// # Errors
    /// If rendering fails.
    pub fn svg(&self) -> Result<String, ChartError> {
        let layout = self.layout();
        let (width, height) = pixels(&layout);
        let (mut surround, mut plots) = (String::new(), String::new());
        {
            let [around, inside] = [&mut surround, &mut plots]
                .map(|text| SVGBackend::with_string(text, (width, height)).into_drawing_area());
            around
                .fill(&Paint::Paper.rgb())
                .and_then(|()| self.draw_surround(&Canvas::new(&around, TextOffset::SVG), &layout))
                .and_then(|()| self.draw_plots(&Canvas::new(&inside, TextOffset::SVG), &layout))
                .and_then(|()| around.present())
                .and_then(|()| inside.present())
                .map_err(|why| self.failed(&why))?;
        }
        // Replace plotters' root element with one that is sized in layout units, scales with its container,
        // has an accessible name and rounds line joins. A page's script can replace the group of plots.
        let [surround, plots] = [&surround, &plots].map(|text| {
            let body = text.split_once('>').map_or("", |(_, body)| body);
            body.trim_end().trim_end_matches("</svg>")
        });
        Ok(format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{WIDTH}\" height=\"{}\" \
             viewBox=\"0 0 {width} {height}\" role=\"img\" stroke-linejoin=\"round\" \
             stroke-linecap=\"round\"><title>{}</title><desc>{}</desc>{surround}\
             <g class=\"plots\">{plots}</g></svg>\n",
            layout.height,
            escape_html(&self.title),
            escape_html(&self.subtitle),
        ))
    }

    /// Writes the chart atomically as a PNG, at double resolution for high-density screens and print.
    ///
    /// # Errors
    /// If rendering fails or the file cannot be written.
    pub fn write_png(&self, path: &Path) -> Result<(), ChartError> {
        let layout = self.layout();
        let (width, height) = pixels(&layout);
        let mut drawn = vec![u8::MAX; width as usize * height as usize * 3];
        {
            let area = BitMapBackend::with_buffer(&mut drawn, (width, height)).into_drawing_area();
            let canvas = Canvas::new(&area, TextOffset::BITMAP);
            self.draw_surround(&canvas, &layout)
                .and_then(|()| self.draw_plots(&canvas, &layout))
                .map_err(|why| self.failed(&why))?;
        }
        let png = encoded(&downsampled(&drawn, width as usize), width / 2, height / 2)
            .map_err(|why| self.failed(&why))?;
        let temporary = temporary_beside(path, ".png")?;
        std::fs::write(temporary.path(), png)?;
        Ok(temporary.persist(path)?)
    }

    fn failed(&self, why: &dyn std::fmt::Display) -> ChartError {
        ChartError::Draw {
            name: self.name,
            why: why.to_string(),
        }
    }
}

/// The oversampled size in pixels. Both dimensions are even.
fn pixels(layout: &Layout<'_>) -> (u32, u32) {
    (
        (WIDTH * OVERSAMPLING) as u32,
        (layout.height * OVERSAMPLING) as u32,
    )
}

/// Halves an RGB image in both dimensions by averaging 2x2 squares.
fn downsampled(image: &[u8], width: usize) -> Vec<u8> {
    /// Bytes in 32 pixels. Most blocks of this size have a single colour, which `memcmp` detects quickly.
    const BLOCK: usize = 96;
    let mut output = Vec::with_capacity(image.len() / 4);
    for rows in image.chunks_exact(width * 6) {
        let (upper, lower) = rows.split_at(width * 3);
        for (upper, lower) in upper.chunks(BLOCK).zip(lower.chunks(BLOCK)) {
            if upper == lower && upper[3..] == upper[..upper.len() - 3] {
                output.extend_from_slice(&upper[..upper.len() / 2]);
                continue;
            }
            let mean = |at: usize| {
                ((upper[at] as u16
                    + upper[at + 3] as u16
                    + lower[at] as u16
                    + lower[at + 3] as u16)
                    / 4) as u8
            };
            for at in (0..upper.len()).step_by(6) {
                output.extend_from_slice(&[mean(at), mean(at + 1), mean(at + 2)]);
            }
        }
    }
    output
}

fn encoded(image: &[u8], width: u32, height: u32) -> Result<Vec<u8>, png::EncodingError> {
    let mut bytes = Vec::new();
    let mut encoder = png::Encoder::new(&mut bytes, width, height);
    encoder.set_color(png::ColorType::Rgb);
    encoder.set_compression(png::Compression::Fast);
    // Most rows resemble the one above, so trying every filter on each row gains little.
    encoder.set_filter(png::FilterType::Up);
    let mut writer = encoder.write_header()?;
    writer.write_image_data(image)?;
    writer.finish()?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{RunResult, chart, result::tests::record};

    #[test]
    fn downsampling_averages_pixels() {
        // Two by two pixels become one.
        let drawn = [[0, 0, 0], [100, 0, 0], [0, 40, 0], [0, 0, 255]].concat();
        assert_eq!(downsampled(&drawn, 2), [25, 10, 63]);
        // Uniform blocks take the fast path; the block with the black pixel must not.
        let mut drawn = [200, 100, 40].repeat(2 * 100);
        drawn[450..453].fill(0);
        let mut expected = [200, 100, 40].repeat(50);
        expected[75..78].copy_from_slice(&[150, 75, 30]);
        assert_eq!(downsampled(&drawn, 100), expected);
    }

    #[test]
    fn empty_run_renders_titled_charts() {
        let mut record = record();
        record.file = "a<b>&\u{7}.toml".to_owned();
        let result = RunResult::new(record);
        let folder = tempfile::tempdir().unwrap();
        for chart in chart::all(&result) {
            let svg = chart.svg().unwrap();
            assert!(svg.starts_with("<svg ") && svg.trim_end().ends_with("</svg>"));
            assert_eq!(svg.matches("<svg").count(), 1);
            for part in ["seed 7", &result.config_hash, "0 messages measured"] {
                assert!(svg.contains(part), "{}: {part}", chart.name);
            }
            assert!(svg.contains("a&lt;b&gt;&amp;"), "{svg}");
            assert!(!svg.contains('\u{7}'));
            let path = folder.path().join(format!("{}.png", chart.name));
            chart.write_png(&path).unwrap();
            let png = std::fs::read(&path).unwrap();
            assert!(png.starts_with(b"\x89PNG"));
        }
        assert_eq!(folder.path().read_dir().unwrap().count(), 5);
    }

    #[test]
    fn omits_charts_without_data() {
        let mut result = RunResult::new(record());
        result.totals.published = 1;
        let names: Vec<_> = chart::all(&result).iter().map(|chart| chart.name).collect();
        assert_eq!(names, ["latency"]);
    }
}
