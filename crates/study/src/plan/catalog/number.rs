//! Numbers as spreadsheets write them in any locale, and the words around them.

/// The characters besides points and commas that group thousands.
const GROUPING: [char; 7] = [' ', '\u{a0}', '\u{202f}', '\u{2009}', '\'', '’', '_'];

/// The character before the fraction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DecimalMark {
    Point,
    Comma,
}

/// The first number in a text.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Amount<'a> {
    pub(super) before: &'a str,
    pub(super) after: &'a str,
    /// Its value with a decimal point, and with a decimal comma. They differ for `1.920` and `1,920`.
    with_point: Option<f64>,
    with_comma: Option<f64>,
}

impl<'a> Amount<'a> {
    /// `None` if the text has no number, or a malformed one such as `1.2.3`.
    pub(super) fn find(text: &'a str) -> Option<Self> {
        let mut start = text.find(|c: char| c.is_ascii_digit())?;
        // `.5` is a half, but `Fr.5` is five francs.
        if let Some(rest) = text[..start].strip_suffix(['.', ','])
            && !rest.ends_with(char::is_alphabetic)
        {
            start -= 1;
        }
        let end = start + digits_length(&text[start..]);
        let exponent = &text[end..end + exponent_length(&text[end..])];
        let digits = text[start..end].replace(GROUPING, "");
        // Where spaces group the thousands, a point or a comma does not.
        let is_spaced = digits.len() < end - start;
        let read = |mark, grouping| {
            if digits.contains(grouping) && (is_spaced || !exponent.is_empty()) {
                return None;
            }
            let number = without_grouping(&digits, mark, grouping)? + exponent;
            number.parse::<f64>().ok().filter(|it| it.is_finite())
        };
        let (with_point, with_comma) = (read('.', ','), read(',', '.'));
        with_point.or(with_comma)?;
        Some(Self {
            before: text[..start].trim(),
            after: text[end + exponent.len()..].trim(),
            with_point,
            with_comma,
        })
    }

    /// The value of a text that has only a number and perhaps a currency.
    pub(super) fn plain(text: &'a str) -> Option<f64> {
        let amount = Self::find(text)?;
        let is_bare = |text: &str| text.is_empty() || currency(text).is_some();
        (is_bare(amount.before) && is_bare(amount.after)).then(|| amount.value(DecimalMark::Point))
    }

    /// Its value with this mark or, if it can only have the other, with that.
    pub(super) fn value(&self, mark: DecimalMark) -> f64 {
        let value = match mark {
            DecimalMark::Point => self.with_point.or(self.with_comma),
            DecimalMark::Comma => self.with_comma.or(self.with_point),
        };
        value.unwrap_or_default()
    }

    /// The mark that its writer uses, if the number shows it.
    pub(super) const fn mark(&self) -> Option<DecimalMark> {
        match (self.with_point, self.with_comma) {
            (Some(_), None) => Some(DecimalMark::Point),
            (None, Some(_)) => Some(DecimalMark::Comma),
            _ => None,
        }
    }
}

/// The currency that a symbol or a code stands for.
pub(super) fn currency(word: &str) -> Option<&'static str> {
    const CURRENCIES: [&[&str]; 14] = [
        &["$", "usd", "us$", "$us", "cad", "ca$", "aud", "a$", "sgd"],
        &["€", "eur", "euro", "euros"],
        &["£", "gbp"],
        &["¥", "￥", "jpy", "cny", "円"],
        &["chf", "fr", "fr."],
        &["₹", "inr"],
        &["r$", "brl"],
        &["kr", "kr.", "sek", "nok", "dkk"],
        &["zł", "pln"],
        &["kč", "czk"],
        &["₩", "krw"],
        &["₽", "rub"],
        &["₺"],
        &["zar"],
    ];
    let word = word.to_lowercase();
    let mut currencies = CURRENCIES.iter();
    Some(currencies.find(|names| names.contains(&word.as_str()))?[0])
}

/// The hours that a period such as `hourly` or `month` lasts.
pub(super) fn period_hours(word: &str) -> Option<f64> {
    const MONTH: f64 = super::HOURS_PER_MONTH;
    Some(match word.to_lowercase().as_str() {
        "h" | "hr" | "hrs" | "hour" | "hours" | "hourly" | "std" | "stunde" | "heure" | "hora" => {
            1.0
        }
        "day" | "daily" => 24.0,
        "week" | "weekly" => 168.0,
        "mo" | "mth" | "month" | "monthly" | "monat" | "monatlich" | "mtl" | "mois" | "mes" => {
            MONTH
        }
        "yr" | "year" | "yearly" | "annual" | "annually" | "jahr" => 12.0 * MONTH,
        _ => return None,
    })
}

/// The length of the digits and separators at the start of a text.
fn digits_length(text: &str) -> usize {
    let mut length = 0;
    for (index, c) in text.char_indices() {
        let rest = &text[index + c.len_utf8()..];
        let following = rest.bytes().take_while(u8::is_ascii_digit).count();
        let belongs = match c {
            '0'..='9' => true,
            '.' | ',' | '_' => following > 0,
            _ => GROUPING.contains(&c) && following == 3,
        };
        if !belongs {
            break;
        }
        length = index + c.len_utf8();
    }
    length
}

/// The length of an exponent such as `E+04` at the start of a text.
fn exponent_length(text: &str) -> usize {
    let Some(signed) = text.strip_prefix(['e', 'E']) else {
        return 0;
    };
    let digits = signed.strip_prefix(['+', '-']).unwrap_or(signed);
    match digits.bytes().take_while(u8::is_ascii_digit).count() {
        0 => 0,
        count => text.len() - digits.len() + count,
    }
}

/// The number in Rust's syntax, if it is well formed with these separators.
fn without_grouping(digits: &str, mark: char, grouping: char) -> Option<String> {
    let (whole, fraction) = digits.split_once(mark).unwrap_or((digits, "0"));
    let groups: Vec<&str> = whole.split(grouping).collect();
    if let [first, middle @ .., last] = &groups[..] {
        // India groups by two above the thousands.
        let is_grouped = (1..=3).contains(&first.len())
            && !first.starts_with('0')
            && middle.iter().all(|group| (2..=3).contains(&group.len()))
            && last.len() == 3;
        if !is_grouped {
            return None;
        }
    }
    let is_fraction = fraction.bytes().all(|byte| byte.is_ascii_digit());
    is_fraction.then(|| format!("0{}.{fraction}", groups.concat()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_both_ways_only_what_is_ambiguous() {
        for (text, with_point, with_comma) in [
            ("$1,200.50", 1_200.5, 1_200.5),
            ("1.200,50 €", 1_200.5, 1_200.5),
            ("1\u{202f}200,500", 1_200.5, 1_200.5),
            ("CHF 1'200.50", 1_200.5, 1_200.5),
            ("1,200,000", 1.2e6, 1.2e6),
            ("1,20,000", 1.2e5, 1.2e5),
            ("0,085", 0.085, 0.085),
            ("12,5", 12.5, 12.5),
            ("$.5", 0.5, 0.5),
            ("9,600E-02", 0.096, 0.096),
            ("1,200", 1_200.0, 1.2),
            ("1.920", 1.92, 1_920.0),
        ] {
            let amount = Amount::find(text).unwrap();
            let read = [DecimalMark::Point, DecimalMark::Comma].map(|mark| amount.value(mark));
            assert_eq!(read, [with_point, with_comma], "{text}");
        }
        for text in ["1.2.3", "1,2.5", "1e999", "none"] {
            assert_eq!(Amount::find(text), None, "{text}");
        }
    }
}
