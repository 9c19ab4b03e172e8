//! Failures on one side of the queue between a checkout and its linked notification. The other side stays healthy, so
//! only the link can make a sampler keep it.

use super::super::plan::{Failure, TracePlan, fail};

/// The checkout fails after it has sent its message, and the notification fails alone. `None` unless the notification
/// is a trace of its own.
pub(in crate::demo) fn mishaps(checkout: &TracePlan) -> Option<[TracePlan; 2]> {
    checkout.follow_up.as_ref()?;
    let order = checkout.spans.get(checkout.producer?)?.parent?;
    let mut of_producer = checkout.clone();
    fail(&mut of_producer.spans, order, &receipt_failure());
    let mut of_consumer = checkout.clone();
    let notification = &mut of_consumer.follow_up.as_mut()?.spans;
    let mail = notification.len().checked_sub(1)?;
    fail(notification, mail, &mail_failure());
    Some([of_producer, of_consumer])
}

fn receipt_failure() -> Failure {
    Failure {
        error_type: "com.example.shop.order.ReceiptException",
        message: "the order was placed, but its receipt could not be rendered".to_owned(),
        http_status: 500,
        grpc_status: 13,
        stack: "com.example.shop.order.ReceiptException: no tax rate\n\tat com.example.shop.order.Receipt.render(Receipt.java:58)\n\tat com.example.shop.order.OrderController.create(OrderController.java:71)",
    }
}

fn mail_failure() -> Failure {
    Failure {
        error_type: "ResponseError",
        message: "the mail provider has refused the message: too many requests".to_owned(),
        http_status: 429,
        grpc_status: 8,
        stack: "ResponseError: Too Many Requests\n    at MailClient.send (/app/src/mail.js:44:13)\n    at async onOrderPlaced (/app/src/consumer.js:27:5)",
    }
}
