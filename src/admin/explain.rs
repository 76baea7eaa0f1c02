//! The handlers of `POST /api/v1/explain` and `POST /api/v1/diagnose`. A malformed request gets a 400 response that describes
//! the problem.

use std::sync::Arc;

use axum::Extension;
use axum::extract::rejection::JsonRejection;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{MethodRouter, post};
use serde::{Deserialize, Serialize};
use sizegate_policy::explain::{Answer, BadQuestion, Question};
use tokio::sync::Semaphore;

use super::json::{Params, json_error};
use super::renderer::{RenderError, blocking};
use super::state::AdminState;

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

/// Describes a body that cannot be read.
fn reject(rejection: &JsonRejection, max_body_bytes: usize) -> Response {
    let text = match rejection.status() {
        StatusCode::PAYLOAD_TOO_LARGE => {
            format!("the request's body exceeds the limit of {max_body_bytes} bytes")
        }
        _ => rejection.body_text(),
    };
    json_error(StatusCode::BAD_REQUEST, text)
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
struct ExplainQuery {
    /// `summary` or `details`: adds the command's output to the response.
    text: Option<String>,
    /// [`Question::producer`] as JSON.
    producer: Option<String>,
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
    Params(query): Params<ExplainQuery>,
    question: Result<Json<Question>, JsonRejection>,
) -> Result<Response, RenderError> {
    let mut question = match question {
        Ok(Json(question)) => question,
        Err(rejection) => return Ok(reject(&rejection, MAX_QUESTION_BYTES)),
    };
    question.producer = match serde_json::from_str(query.producer.as_deref().unwrap_or("{}")) {
        Ok(producer) => producer,
        Err(error) => {
            return Ok(json_error(
                StatusCode::BAD_REQUEST,
                format!("producer: {error}"),
            ));
        }
    };
    let answer = move || state.proxy.explain(&question);
    Ok(match run(permits, answer).await? {
        Ok(answer) => {
            let text = query.text.map(|form| {
                if form == "details" {
                    answer.details()
                } else {
                    answer.summary()
                }
            });
            Json(ExplainResponse { answer, text }).into_response()
        }
        Err(error @ BadQuestion::UnknownTopic(_)) => {
            json_error(StatusCode::NOT_FOUND, error.to_string())
        }
        Err(error) => json_error(StatusCode::BAD_REQUEST, error.to_string()),
    })
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct DiagnoseRequest {
    error: String,
    /// The facts that the user adds to the message.
    #[serde(default)]
    question: Question,
}

async fn diagnose(
    permits: Permits,
    request: Result<Json<DiagnoseRequest>, JsonRejection>,
) -> Result<Response, RenderError> {
    let DiagnoseRequest { error, question } = match request {
        Ok(Json(request)) => request,
        Err(rejection) => return Ok(reject(&rejection, MAX_ERROR_BYTES)),
    };
    if let Err(error) = question.check_record() {
        return Ok(json_error(StatusCode::BAD_REQUEST, error.to_string()));
    }
    Ok(
        match run(permits, move || {
            sizegate_policy::explain::diagnose(&error, &question)
        })
        .await?
        {
            Some(diagnosis) => Json(diagnosis).into_response(),
            None => json_error(
                StatusCode::UNPROCESSABLE_ENTITY,
                sizegate_policy::explain::NOT_RECOGNISED.to_owned(),
            ),
        },
    )
}
