//! Reads doc comments from source text.

/// A line of code with the doc comment above it.
pub struct Commented {
    /// Its lines are joined by spaces.
    pub comment: String,
    pub line: String,
}

pub fn commented_lines(source: &str) -> Vec<Commented> {
    let mut found = Vec::new();
    let mut words = Vec::new();
    for line in source.lines().map(str::trim) {
        if let Some(comment) = line.strip_prefix("///") {
            words.extend(comment.split_whitespace());
        } else if !words.is_empty() {
            found.push(Commented { comment: words.join(" "), line: line.to_owned() });
            words.clear();
        }
    }
    found
}

/// The variants of an enum without fields, in their order.
pub fn variants(source: &str, enum_name: &str) -> Vec<Commented> {
    let (_, rest) = source.split_once(&format!("pub enum {enum_name} {{")).unwrap();
    let (body, _) = rest.split_once('}').unwrap();
    commented_lines(body)
}
