//! Rewrites what is common in Java's regular expressions and invalid in those of ECMA 262.
//! Confluent's registry compiles patterns with Java. A valid pattern keeps its meaning.

/// Java's escapes that have an equivalent both within a class and outside.
const ESCAPES: [(&str, &str); 3] = [("a", r"\x07"), ("e", r"\x1B"), ("p{XDigit}", r"\p{AHex}")];
/// The same for those outside a class.
const OUTER_ESCAPES: [(&str, &str); 5] = [
    ("A", "^"),
    ("z", "$"),
    ("Z", r"(?:\n?$)"),
    ("h", r"[\t\p{Zs}]"),
    ("R", r"(?:\r\n|[\n-\r\x85\u2028\u2029])"),
];

pub(super) fn to_ecma(pattern: &str) -> String {
    let (anchor, rest) = pattern.split_at(pattern.starts_with('^').into());
    let flags = rest.strip_prefix("(?").and_then(|rest| rest.split_once(')'));
    // The flag `m` would change the meaning of an anchor before it.
    let known = if anchor.is_empty() { "imsu" } else { "isu" };
    match flags.filter(|(flags, _)| flags.chars().all(|flag| known.contains(flag))) {
        Some((flags, rest)) => format!("(?{}:{anchor}{})", flags.replace('u', ""), translate(rest)),
        None => translate(pattern),
    }
}

fn translate(pattern: &str) -> String {
    let (mut ecma, mut rest) = (String::new(), pattern);
    let (mut in_class, mut in_braces) = (false, false);
    // After `[a[b]` or `[]`, Java is still in the class. Such a pattern stays invalid.
    let mut may_be_in_java_class = false;
    while let Some(letter) = rest.chars().next() {
        rest = &rest[letter.len_utf8()..];
        match letter {
            '\\' => {
                rest = translate_escape(rest, in_class, &mut ecma);
                continue;
            }
            '[' => {
                may_be_in_java_class |= in_class || rest.trim_start_matches('^').starts_with(']');
                in_class = true;
            }
            ']' if in_class => in_class = false,
            ']' if !may_be_in_java_class => ecma.push('\\'),
            '{' if !in_class => in_braces = true,
            '}' if !in_class && !std::mem::take(&mut in_braces) => ecma.push('\\'),
            _ => {}
        }
        ecma.push(letter);
    }
    ecma
}

/// Appends the escape with which `rest` continues after a backslash, and returns what follows it.
fn translate_escape<'a>(rest: &'a str, in_class: bool, ecma: &mut String) -> &'a str {
    let mut known = ESCAPES.iter().chain(OUTER_ESCAPES.iter().filter(|_| !in_class));
    if let Some((after, text)) = known.find_map(|(java, it)| Some((rest.strip_prefix(java)?, it))) {
        ecma.push_str(text);
        return after;
    }
    let mut letters = rest.chars();
    let (escaped, after) = (letters.next(), letters.as_str());
    match (escaped, letters.next()) {
        (Some('Q'), _) => {
            let (quoted, after) = after.split_once(r"\E").unwrap_or((after, ""));
            for letter in quoted.chars() {
                ecma.extend(r"^$\.*+?()[]{}|-".contains(letter).then_some('\\'));
                ecma.push(letter);
            }
            return after;
        }
        (Some('x'), Some('{')) => ecma.push_str(r"\u"),
        (Some(class @ ('p' | 'P')), Some(name @ 'A'..='Z')) => {
            ecma.extend(['\\', class, '{', name, '}']);
            return letters.as_str();
        }
        // As in `[\w-.]`, where the hyphen makes no range.
        (Some(class), Some('-')) if in_class && "wWdDsS".contains(class) => {
            ecma.extend(['\\', class, '\\', '-']);
            return letters.as_str();
        }
        _ => ecma.extend(std::iter::once('\\').chain(escaped)),
    }
    after
}
