//! Tries several addresses with staggered starts and keeps the first that works (as in RFC 8305).

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

/// Head start of each attempt over the next. A healthy broker answers in milliseconds, and a slow
/// one still wins if it answers first.
const HEAD_START: Duration = Duration::from_secs(1);

/// Starts `attempt` for each candidate in order: the next one when an attempt fails or has used its
/// head start. The first success cancels the others. Each attempt needs its own deadline.
///
/// # Errors
/// Every attempt's error, in the order of `candidates`.
pub async fn race<C, T, E, F>(candidates: Vec<C>, attempt: impl Fn(C) -> F) -> Result<T, Vec<E>>
where
    F: Future<Output = Result<T, E>>,
{
    let mut waiting = candidates.into_iter().enumerate();
    let mut running = FuturesUnordered::new();
    let mut errors = Vec::new();
    loop {
        if let Some((position, candidate)) = waiting.next() {
            let started = attempt(candidate);
            running.push(async move { (position, started.await) });
        }
        let finished = if waiting.len() == 0 {
            Ok(running.next().await)
        } else {
            tokio::time::timeout(HEAD_START, running.next()).await
        };
        match finished {
            Ok(Some((_, Ok(winner)))) => return Ok(winner),
            Ok(Some((position, Err(error)))) => errors.push((position, error)),
            Ok(None) => break,
            Err(_) => {}
        }
    }
    errors.sort_by_key(|(position, _)| *position);
    Err(errors.into_iter().map(|(_, error)| error).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn attempt(name: &'static str) -> Result<&'static str, &'static str> {
        match name {
            "silent" => std::future::pending().await,
            "good" | "also good" => Ok(name),
            "fails late" => {
                tokio::time::sleep(HEAD_START + HEAD_START / 10).await;
                Err(name)
            }
            _ => Err(name),
        }
    }

    #[tokio::test]
    async fn the_first_successful_candidate_wins_even_if_an_earlier_one_hangs() {
        let candidates = vec!["refused", "silent", "good", "also good"];
        assert_eq!(race(candidates, attempt).await, Ok("good"));
    }

    #[tokio::test]
    async fn errors_come_in_the_order_of_the_candidates() {
        let candidates = vec!["fails late", "refused"];
        assert_eq!(race(candidates.clone(), attempt).await, Err(candidates));
        assert_eq!(race(Vec::new(), attempt).await, Err(Vec::new()));
    }
}
