//! Decodes text files as editors, spreadsheets and PowerShell save them.

use std::borrow::Cow;

/// Decodes UTF-8, or UTF-16 with a byte order mark. The error is the first invalid line.
///
/// # Errors
/// The text is in neither encoding.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, usize> {
    match bytes {
        [0xff, 0xfe, rest @ ..] => Ok(utf16(rest, u16::from_le_bytes).into()),
        [0xfe, 0xff, rest @ ..] => Ok(utf16(rest, u16::from_be_bytes).into()),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => {
            std::str::from_utf8(rest).map(Cow::from).map_err(|error| {
                rest[..error.valid_up_to()]
                    .split(|&byte| byte == b'\n')
                    .count()
            })
        }
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> String {
    let units: Vec<u16> = bytes.as_chunks().0.iter().copied().map(unit).collect();
    String::from_utf16_lossy(&units)
}
