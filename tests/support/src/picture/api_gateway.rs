//! REST APIs with their routes, their deployments, and what their stages serve.

use serde_json::json;

use super::{Result, Survey, items, only, text};

pub fn add(survey: &mut Survey<'_>) -> Result<()> {
    for api in items(&survey.get("apigateway", "/restapis?limit=500")?["item"]) {
        let id = text(&api["id"]);
        survey.add("AWS::ApiGateway::RestApi", id, only(api, "name description tags"));
        let get =
            |survey: &Survey<'_>, part: &str| survey.get("apigateway", &format!("/restapis/{id}/{part}"));
        for resource in items(&get(survey, "resources?limit=500&embed=methods")?["item"]) {
            let path = text(&resource["path"]);
            if path != "/" {
                survey.add("AWS::ApiGateway::Resource", &format!("{id} {path}"), json!({}));
            }
            for (verb, method) in resource["resourceMethods"].as_object().into_iter().flatten() {
                let mut description = only(method, "authorizationType apiKeyRequired methodResponses");
                description["integration"] =
                    only(&method["methodIntegration"], "type uri timeoutInMillis integrationResponses");
                survey.add("AWS::ApiGateway::Method", &format!("{id} {verb} {path}"), description);
            }
        }
        for deployment in items(&get(survey, "deployments?limit=500")?["item"]) {
            survey.add(
                "AWS::ApiGateway::Deployment",
                text(&deployment["id"]),
                only(deployment, "description"),
            );
        }
        for stage in items(&get(survey, "stages")?["item"]) {
            let name = text(&stage["stageName"]);
            let mut description = only(stage, "deploymentId variables tags");
            description["serves"] =
                get(survey, &format!("stages/{name}/exports/oas30?extensions=integrations"))?["paths"].take();
            survey.add("AWS::ApiGateway::Stage", &format!("{id} {name}"), description);
        }
    }
    Ok(())
}
