//! `raftyard explain`: the cause and the remedy of an error code.

use clap::Args;
use embed::error_codes::{Explanation, all};
use types::ErrorCode;

use super::Failure;
use crate::stdout;

/// The most codes that are suggested in place of an unknown one.
const SUGGESTIONS: usize = 3;

/// The most typing errors in a code that gets suggestions.
const TYPING_ERRORS: usize = 2;

/// A message with fewer bytes of fixed words would be found in the messages of other errors.
const TELLING_BYTES: usize = 16;

/// The arguments of `raftyard explain`.
#[derive(Clone, Debug, Args)]
pub struct ExplainArgs {
    /// A code such as RY-CTL-004 or ctl-4, a whole error line, or words to search for. Without it, all codes are
    /// listed.
    #[arg(value_name = "CODE", allow_hyphen_values = true)]
    words: Vec<String>,
}

/// Prints the explanations that the arguments ask for.
///
/// # Errors
/// When no error has this code or these words.
pub fn run(args: &ExplainArgs) -> Result<(), Failure> {
    let text = answer(&args.words.join(" "));
    let text = text.map_err(|problem| Failure::configuration(problem, ErrorCode("RY-EXPLAIN-001")))?;
    Ok(stdout::write(text.as_bytes())?)
}

fn answer(question: &str) -> Result<String, String> {
    let words = words(question);
    let codes = codes(&words);
    let coded: Vec<Explanation> = codes.iter().filter_map(|code| all().find(|known| known.code.0 == code)).collect();
    if !coded.is_empty() {
        return Ok(coded.iter().map(in_full).collect::<Vec<_>>().join("\n"));
    }
    if let Some(code) = codes.first() {
        return Err(format!("there is no error {code}: {}", suggestion(code)));
    }
    match &search(question, &words)[..] {
        [] => Err(format!("there is no error with the words {question:?}: `raftyard explain` lists all codes")),
        [one] => Ok(in_full(one)),
        several => Ok(list(several)),
    }
}

/// The runs of letters and the runs of digits, in upper case.
fn words(text: &str) -> Vec<String> {
    let runs = text.as_bytes().chunk_by(|one, next| {
        one.is_ascii_alphabetic() && next.is_ascii_alphabetic() || one.is_ascii_digit() && next.is_ascii_digit()
    });
    let words = runs.filter(|run| run[0].is_ascii_alphanumeric());
    words.map(|word| String::from_utf8_lossy(word).to_uppercase()).collect()
}

/// The codes among the words, each once. Within a line a code needs its prefix, because "store 3" is no code there.
fn codes(words: &[String]) -> Vec<String> {
    let code = |area: &str, number: &str| Some(format!("RY-{area}-{:03}", number.parse::<u32>().ok()?));
    if let [area, number] = words {
        return Vec::from_iter(code(area.strip_prefix("RY").unwrap_or(area), number));
    }
    let mut codes = Vec::new();
    for found in words.windows(3).filter(|three| three[0] == "RY").filter_map(|three| code(&three[1], &three[2])) {
        if !codes.contains(&found) {
            codes.push(found);
        }
    }
    codes
}

fn suggestion(code: &str) -> String {
    let distances = all().map(|known| (strsim::damerau_levenshtein(code, known.code.0), known.code.0));
    let near: Vec<(usize, &str)> = distances.filter(|(distance, _)| *distance <= TYPING_ERRORS).collect();
    let Some((least, _)) = near.iter().min() else { return "`raftyard explain` lists all codes".to_owned() };
    let nearest = near.iter().filter(|(distance, _)| distance == least).map(|(_, code)| *code);
    format!("did you mean {}?", nearest.take(SUGGESTIONS).collect::<Vec<_>>().join(" or "))
}

/// The errors of an area such as CTL; or else those whose message was pasted; or else those with all the words.
fn search(question: &str, words: &[String]) -> Vec<Explanation> {
    let area = format!("RY-{}-", words.concat().trim_start_matches("RY"));
    let is_of_area = |known: &Explanation| known.code.0.starts_with(&area);
    let is_pasted = |known: &Explanation| {
        let parts = known.message.unwrap_or_default().split('…');
        parts.clone().map(str::len).sum::<usize>() >= TELLING_BYTES && parts.clone().all(|part| question.contains(part))
    };
    let has_words = |known: &Explanation| {
        let text = [known.code.0, known.message.unwrap_or_default(), known.cause].join(" ").to_uppercase();
        words.iter().all(|word| text.contains(word))
    };
    let tests: [&dyn Fn(&Explanation) -> bool; 3] = [&is_of_area, &is_pasted, &has_words];
    let mut results = tests.into_iter().map(|test| all().filter(test).collect::<Vec<_>>());
    results.find(|found| !found.is_empty()).unwrap_or_default()
}

fn in_full(Explanation { code, topic, message, cause, remedy, .. }: &Explanation) -> String {
    let message = message.map(|words| format!("Message: {words}\n")).unwrap_or_default();
    format!("{code} ({topic})\n{message}Cause:   {cause}\nRemedy:  {remedy}\n")
}

fn list(found: &[Explanation]) -> String {
    let topics = found.chunk_by(|one, next| one.topic == next.topic).map(|group| {
        let lines: Vec<String> = group.iter().map(|known| format!("  {}  {}", known.code, known.cause)).collect();
        format!("{}\n{}\n\n", group[0].topic, lines.join("\n"))
    });
    topics.collect::<String>() + "`raftyard explain CODE` prints the remedy.\n"
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use types::seed::Rng;

    use super::*;

    #[test]
    fn each_code_is_found_in_sloppy_forms() {
        for known in all() {
            let code = known.code.0;
            let short = code.replace("-00", " ").replace("-0", " ")[3..].to_lowercase();
            let line = format!("raftyard: store 3 refuses; give --pd ({code}), see {code}");
            for form in [code, &short, &code.replace('-', ""), &code.replace('-', "_"), &line] {
                assert_eq!(codes(&words(form)), [code], "{form}");
            }
        }
        let shown = answer("ctl-4").unwrap();
        assert!(shown.starts_with("RY-CTL-004 (") && shown.contains("\nRemedy:  Start the servers"), "{shown}");
    }

    #[test]
    fn a_line_with_two_codes_gets_both_with_the_cause_first() {
        let shown = answer("the store has stopped: the disk is full (RY-ENGINE-002) (RY-CLI-003)").unwrap();
        assert!(shown.starts_with("RY-ENGINE-002") && shown.contains("\n\nRY-CLI-003"), "{shown}");
    }

    #[test]
    fn without_a_code_errors_are_listed_or_searched() {
        let listed = |question| answer(question).unwrap().matches("\n  RY-").count();
        assert_eq!(listed(""), all().count());
        assert_eq!(listed("apply"), all().filter(|known| known.code.0.starts_with("RY-APPLY-")).count());
        assert!(answer("disk full").unwrap().contains("\n  RY-ENGINE-002"));
        assert!(
            answer("lease 7 has ended: take a new lease, or take the lock again").unwrap().starts_with("RY-TXN-020")
        );
    }

    #[test]
    fn an_unknown_code_gets_a_suggestion() {
        assert_eq!(answer("ry-stroe-4").unwrap_err(), "there is no error RY-STROE-004: did you mean RY-STORE-004?");
        for question in ["RY-NOTHING-001", "banana"] {
            assert!(answer(question).unwrap_err().ends_with("lists all codes"), "{question}");
        }
    }

    #[test]
    fn any_text_gives_only_well_formed_codes() {
        let pieces = ["RY", "ry", "-", " ", "ctl", "4", "99999999999", "ü", "\u{1b}", "(", "0"];
        let mut rng = Rng::new(1);
        for _ in 0..1000 {
            let text: String = (0..rng.below(8)).map(|_| pieces[rng.below(pieces.len() as u64) as usize]).collect();
            for code in codes(&words(&text)) {
                assert!(code.bytes().all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'-')), "{text:?}");
            }
        }
    }
}
