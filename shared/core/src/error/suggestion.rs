//! Suggests the name that a person has probably meant by a misspelled one. Start at [`nearest`].

use super::Error;

impl Error {
    /// Sets a hint with the candidate that is spelled most like `wanted`. If none is similar, the hint stays.
    #[must_use]
    pub fn suggest<'a, N: AsRef<str> + ?Sized + 'a>(
        self,
        wanted: &str,
        candidates: impl IntoIterator<Item = &'a N>,
    ) -> Self {
        match nearest(wanted, candidates) {
            Some(most_similar) => self.hint(format!("did you mean `{most_similar}`?")),
            None => self,
        }
    }
}

/// Finds the candidate that is spelled most like `wanted`, for hints such as "did you mean `Topic`?".
pub fn nearest<'a, N: AsRef<str> + ?Sized + 'a>(
    wanted: &str,
    candidates: impl IntoIterator<Item = &'a N>,
) -> Option<&'a str> {
    // The score goes from 0 for nothing in common to 1 for equal texts.
    const MIN_SCORE: f64 = 0.75;

    let wanted = wanted.to_lowercase();
    let mut best = None;
    let mut best_score = MIN_SCORE;
    for candidate in candidates {
        let candidate: &'a str = candidate.as_ref();
        let score = strsim::jaro_winkler(&wanted, &candidate.to_lowercase());
        if score >= best_score {
            best = Some(candidate);
            best_score = score;
        }
    }
    best
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nearest_suggests_only_a_similar_name() {
        assert_eq!(nearest("Topicc", ["Queue", "Topic"]), Some("Topic"));
        assert_eq!(nearest("Bucket", ["Queue", "Topic"]), None);
    }
}
