//! The handlers of `POST /api/v1/explain` and `POST /api/v1/diagnose`. A malformed request gets a
//! 400 response that describes the problem.

use std::sync::Arc;

use axum::Extension;
use axum::extract::rejection::JsonRejection;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{MethodRouter, post};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use serde_path_to_error::Segment;
use sizegate_advice::explain::{
    self, Answer, BadQuestion, Diagnosis, FailedWrite, Mistake, NOT_RECOGNISED, Producer, Question,
};
use sizegate_protocol::text::rfc3339;
use tokio::sync::Semaphore;

use super::json::Params;
use super::renderer::{RenderError, blocking};
use super::state::AdminState;
use super::status::FailureView;

/// The maximum size of a question, which holds a topic name and a few numbers.
const MAX_QUESTION_BYTES: usize = 4096;

/// The maximum size of a request to diagnose an error, which may hold a long stack trace.
const MAX_ERROR_BYTES: usize = 128 * 1024;

/// The maximum number of requests that each route works on at once.
const MAX_CONCURRENT: usize = 4;

type Permits = Extension<Arc<Semaphore>>;

pub(super) fn explain_route() -> MethodRouter<AdminState> {
    limited(post(explain), MAX_QUESTION_BYTES)
}

pub(super) fn diagnose_route() -> MethodRouter<AdminState> {
    limited(post(diagnose), MAX_ERROR_BYTES)
}

fn limited(route: MethodRouter<AdminState>, max_body_bytes: usize) -> MethodRouter<AdminState> {
    route.layer((
        DefaultBodyLimit::max(max_body_bytes),
        Extension(Arc::new(Semaphore::new(MAX_CONCURRENT))),
    ))
}

/// The reason why a request has no answer.
#[derive(Debug, Serialize)]
struct Unanswered {
    #[serde(skip)]
    status: StatusCode,
    error: String,
    /// The field that is at fault, which lets a form mark its input.
    #[serde(skip_serializing_if = "Option::is_none")]
    field: Option<String>,
}

impl Unanswered {
    const fn bad_request(error: String, field: Option<String>) -> Self {
        Self {
            status: StatusCode::BAD_REQUEST,
            error,
            field,
        }
    }
}

fn long_question() -> Unanswered {
    Unanswered::bad_request(
        format!("the request's body exceeds the limit of {MAX_QUESTION_BYTES} bytes"),
        None,
    )
}

fn long_error() -> Unanswered {
    let error = format!(
        "the request's body exceeds the limit of {MAX_ERROR_BYTES} bytes: give only the error's own lines"
    );
    Unanswered::bad_request(error, Some("error".to_owned()))
}

impl From<BadQuestion> for Unanswered {
    fn from(error: BadQuestion) -> Self {
        let status = match error {
            BadQuestion::UnknownTopic(_) => StatusCode::NOT_FOUND,
            _ => StatusCode::BAD_REQUEST,
        };
        Self {
            status,
            error: error.to_string(),
            field: Some(error.field().to_owned()),
        }
    }
}

impl IntoResponse for Unanswered {
    fn into_response(self) -> Response {
        (self.status, Json(self)).into_response()
    }
}

/// A body stays text until its request has a permit, because a `Value` can take many times as much
/// memory.
type Body = Result<Json<Box<RawValue>>, JsonRejection>;

/// Reads a request's body. It is parsed as JSON first, so that the error for a field has no line
/// and column.
fn read<T: DeserializeOwned>(
    body: Body,
    too_large: impl FnOnce() -> Unanswered,
) -> Result<T, Unanswered> {
    let parsed = body.and_then(|Json(text)| Json::<Value>::from_bytes(text.get().as_bytes()));
    let Json(json) = parsed.map_err(|rejection| match rejection.status() {
        StatusCode::PAYLOAD_TOO_LARGE => too_large(),
        _ => Unanswered::bad_request(rejection.body_text(), None),
    })?;
    serde_path_to_error::deserialize(json).map_err(|error| {
        let field = error.path().iter().next_back().map(Segment::to_string);
        let prefix = field.as_ref().map(|field| format!("{field}: "));
        Unanswered::bad_request(
            format!("{}{}", prefix.unwrap_or_default(), error.inner()),
            field,
        )
    })
}

/// Runs `work` on a blocking thread, which holds a permit even if the client disconnects.
async fn run<T: Send + 'static>(
    permits: Permits,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, RenderError> {
    let permit = permits
        .0
        .acquire_owned()
        .await
        .map_err(RenderError::because)?;
    Ok(blocking(move || (work(), permit)).await?.0)
}

#[derive(Debug, Deserialize)]
struct Query {
    /// `summary` or `details`: adds the command's output to the response of `explain`.
    text: Option<String>,
    /// [`Question::producer`] as JSON.
    producer: Option<String>,
}

impl Query {
    fn producer(&self) -> Result<Producer, Unanswered> {
        serde_json::from_str(self.producer.as_deref().unwrap_or("{}"))
            .map_err(|error| Unanswered::bad_request(format!("producer: {error}"), None))
    }
}

#[derive(Serialize)]
struct ExplainResponse {
    #[serde(flatten)]
    answer: Answer,
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<String>,
}

async fn explain(
    State(state): State<AdminState>,
    permits: Permits,
    Params(query): Params<Query>,
    body: Body,
) -> Result<Result<Json<ExplainResponse>, Unanswered>, RenderError> {
    run(permits, move || {
        let mut question: Question = read(body, long_question)?;
        question.producer = query.producer()?;
        let answer = state.proxy.explain(&question)?;
        let text = query.text.map(|form| {
            if form == "details" {
                answer.details()
            } else {
                answer.summary()
            }
        });
        Ok(Json(ExplainResponse { answer, text }))
    })
    .await
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct DiagnoseRequest {
    error: String,
    /// The facts that the user adds to the message.
    #[serde(default)]
    question: Question,
}

#[derive(Serialize)]
struct DiagnoseResponse {
    #[serde(flatten)]
    diagnosis: Diagnosis,
    /// The complete answer, if the diagnosis describes a record.
    answer: Option<Answer>,
    /// The reason why such a record has no answer. The diagnosis holds anyway.
    #[serde(skip_serializing_if = "Option::is_none")]
    answer_error: Option<String>,
}

async fn diagnose(
    State(state): State<AdminState>,
    permits: Permits,
    Params(query): Params<Query>,
    body: Body,
) -> Result<Result<Json<DiagnoseResponse>, Unanswered>, RenderError> {
    run(permits, move || {
        let DiagnoseRequest {
            error,
            mut question,
        } = read(body, long_error)?;
        question.producer = query.producer()?;
        question.check_record()?;
        let mut diagnosis = explain::diagnose(&error, &question).ok_or_else(|| Unanswered {
            status: StatusCode::UNPROCESSABLE_ENTITY,
            error: NOT_RECOGNISED.to_owned(),
            field: Some("error".to_owned()),
        })?;
        if diagnosis.may_be_failed_write() {
            let failures = state.proxy.status().failures.into_iter();
            diagnosis.name_failed_write(&Vec::from_iter(failures.map(failed_write)));
        }
        let answer = diagnosis.follow_up(
            &question,
            |facts| Ok(explain::diagnose(&error, facts)),
            |question| {
                let answer = state.proxy.explain(question)?;
                let passes = answer.passes;
                Ok((answer, passes))
            },
        );
        let topic = Question {
            topic: question.topic,
            ..Question::default()
        };
        let error = match &answer {
            Ok(None) => state.proxy.explain(&topic).err(),
            other => other.as_ref().err().cloned(),
        };
        if let Some(BadQuestion::UnknownTopic(topic)) = error {
            let text = format!("The cluster has no topic {topic}.");
            diagnosis.mistakes.push(Mistake {
                field: "topic",
                text,
            });
        }
        Ok(Json(DiagnoseResponse {
            diagnosis,
            answer_error: answer.as_ref().err().map(BadQuestion::to_string),
            answer: answer.unwrap_or_default(),
        }))
    })
    .await
}

fn failed_write(failure: FailureView) -> FailedWrite {
    FailedWrite {
        topic: failure.topic,
        client_id: failure.client_id,
        error_code: failure.error_code,
        title: failure.title,
        cause: failure.cause,
        advice: failure.advice,
        is_failing: failure.is_failing,
        last_at: rfc3339(failure.last_at),
    }
}
