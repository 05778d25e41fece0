model_list:
  - model_name: mock  # LiteLLM answers by itself, and asks no provider
    litellm_params: {model: openai/mock, api_key: none, api_base: "http://127.0.0.1:0", mock_response: Perhaps.}
litellm_settings:
  cache: true
  cache_params: {type: redis}
general_settings:
  custom_auth: customers.authenticate
